# The commands of the project. Start with `make run`, or `make help`; CI runs `make test`, and then `make test-slow`.

# The build folder of cargo; set it in the environment to use another one.
export CARGO_TARGET_DIR ?= $(CURDIR)/target

# The nodes of tests, and of `make run`, keep a small reserve: 2 GiB of free space are enough for them.
export QUORATE_DISK_RESERVE_PERCENT ?= 1

# Arguments of `quorate dev`: make run ARGS="--nodes 5 --no-example"
ARGS ?=
# How many relationships `make test-import` loads.
IMPORT_SIZE ?= 1000000

# The first seed of `make differential` and `make differential-openfga` (the time, unless given), how many follow, a stored case
# instead, which kinds of differences to report (a regular expression), a spicedb or openfga binary.
SEED ?=
ROUNDS ?= 50
CASE ?=
ONLY ?=
SPICEDB ?=
OPENFGA ?=

# The program of an earlier release, for `make test-released` and `make test-kubernetes`.
RELEASED ?=

# How many seeds `make sim` and `make proofs` run, and from which on.
SEEDS ?= 5000
FIRST ?= 1

# Seconds for each target of `make fuzz`, and parts of the names of those that are wanted.
TIME ?= 60
TARGETS ?=

# Further arguments of `make bench`: --tuples 1000000 --minutes 12, or --only groups
BENCH ?=

# How often `make failover` removes the leader in each way; the shortest election timeout (the longest is twice that).
TIMES ?= 50
ELECTION_MS ?= 500
# Arguments of `make overload`: make overload OVERLOAD="--only storm --scale 0.1"
OVERLOAD ?=

# Arguments of `make size` and `make size-in-memory`: make size SIZE="--size 100000000 --mib 2048"
SIZE ?=

# Arguments of `make edges`: make edges EDGES="--points 1 10 --only writes"
EDGES ?=

# Arguments of `make chaos`: make chaos CHAOS="--seed 7 --seconds 60 --faults lagging,pause"
CHAOS ?=
# Arguments of `make test-regions`: make test-regions REGIONS="--away 150 150 150 --only idle --idle 30"
REGIONS ?=
# Arguments of `make connector`: make connector CONNECTOR="--voters 3 --rows 1000000"
CONNECTOR ?=
# Arguments of `make model`: make model MODEL="--seed 7 --seconds 60"
MODEL ?=
# If set, `make chaos-mutants` tries all bugs, not only the quick ones.
ALL ?=

# How long `make model`, `make chaos-release` and `make chaos-local-reads` last at least.
MINUTES ?= 15
# The folder below src/ whose tests `make unit` runs, and a part of the names of the tests that it or `make integration` runs.
CRATE ?=
TEST ?=

# There is one debug build, which lints while it compiles: `cargo clippy` would read everything in a pass of its own, for ten
# minutes. Cargo compiles our crates again whenever these variables change.
export RUSTC_WORKSPACE_WRAPPER = clippy-driver
export CLIPPY_ARGS ?= -Dwarnings
# And one release build, which needs no clippy.
WITHOUT_LINTS = env -u RUSTC_WORKSPACE_WRAPPER
RELEASE = $(WITHOUT_LINTS) cargo build --locked --release --bin quorate

# Runs tests: all of them, also after one has failed, and each within a time limit.
CARGO_TEST = cargo test --locked --no-fail-fast --config 'target."cfg(all())".runner="$(CURDIR)/tests/time_limit.py"'
# Runs a script of tests within that limit.
LIMITED = tests/time_limit.py --as $@
# Most of an integration test is waiting; `tests/integration/harness/turn.rs` decides how many have nodes at a time.
INTEGRATION = QUORATE_RCLONE=$$(tests/peers/rclone "$(CARGO_TARGET_DIR)/tools/rclone") \
	$(CARGO_TEST) --test integration -- --test-threads 4
# The unit tests of one crate, built as those of all are: see `tests/features/`.
unit = $(CARGO_TEST) --package $(patsubst quorate-cli,quorate,quorate-$(subst /,-,$(1))) --package quorate-features --lib

# The binaries that tests run, as `cargo test --workspace` makes them: cargo unites features over what is built together, and the
# tests ask for more of some crates. Without a test among the targets, Tokio and all that stands on it would be compiled twice.
BINARIES = cargo build --locked --workspace --bins --test tidy

# The crates whose unit tests compute for long and wait for nothing, so they can run on the processor time that others leave.
CLOCKLESS = quorate-core quorate-jepsen quorate-storage

# The modules of tests/integration that `make test` runs; `make test-slow` runs all others.
API_TESTS = api_errors:: api_keys:: authzen:: conformance:: delete_by_filter:: first_steps:: openfga:: openfga_command:: \
	read_after_write:: serve_testing:: validate:: zookies::

# The tests that need SpiceDB's case files.
CONFORMANCE_TESTS = the_conformance_schemas_are_read the_conformance_schemas_are_compared \
	cases_of_other_projects_hold files_of_another_project_hold

# Cargo keeps to itself what the compiler script `build/rocksdb/c++` warns of; this warning costs a quarter of an hour, so it is shown.
SLOW = @ls -t "$(CARGO_TARGET_DIR)"/*/build/librocksdb-sys-*/output 2>/dev/null | head -n 1 | xargs -r \
	sed -n 's/^cargo::*warning=\(RocksDB is compiled file by file\)/warning: \1/p' >&2

.NOTPARALLEL:
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(MAKEFILE_LIST))

## run: build quickly, start three nodes on this machine, and show commands to try
run: packages
	$(WITHOUT_LINTS) cargo build --profile quick --locked --bin quorate
	$(SLOW)
	@exec "$(CARGO_TARGET_DIR)/quick/quorate" dev $(ARGS)

## help: list these targets
help:
	@awk '/^## [a-z-]+: / { name = $$2; sub(/:$$/, "", name); sub(/^## [a-z-]+: /, ""); printf "%-21s %s\n", name, $$0; next } \
		/^## / { printf "%-21s %s\n", "", substr($$0, 4) }' $(MAKEFILE_LIST)

## build: the optimised program, which takes longer to compile and serves more requests
build: packages
	$(RELEASE)
	$(SLOW)

## build-measure: the same for profiling: a change compiles again in a fraction of the time, and runs a little slower
build-measure: packages
	$(RELEASE) --config build/measure.toml

## dist: packages to install without a compiler, in dist/: a .deb, a tarball, and debug symbols for both
dist: packages-dist build
	deploy/dist/make "$(CARGO_TARGET_DIR)/release/quorate" dist

## test: formatting, lints, all unit tests, and the API, the command line and official clients against live clusters
test: packages-test
	@.ci/parts test-format test-python test-build test-clockless beside test-units test-api test-conformance test-clients

## test-slow: what mostly waits, and seldom finds something after a small change: clusters under faults, edges and connectors, the
## simulation, the model, filters, a browser, dependencies, a migration from SpiceDB, the files of deploy/, distant nodes, and a short chaos run
test-slow: packages-test
	@.ci/parts test-sim beside test-clusters test-console then test-deny beside test-migrate test-deploy then \
		test-model beside test-regions then test-filters chaos

## unit: the unit tests of one crate: make unit CRATE=raft TEST=lease, or CRATE=cli/data
unit: packages-test
	$(call unit,$(or $(CRATE),$(error name a folder below src/: make unit CRATE=raft))) -- $(TEST)

## integration: tests with real nodes, by a part of their names: make integration TEST=floors
integration: packages-test
	$(INTEGRATION) $(TEST)

## tidy: the rules of the code and of the documentation
tidy: packages-test
	$(CARGO_TEST) --test tidy

## test-format: whether the Rust sources are formatted
test-format: packages-test
	cargo fmt --all --check

## test-python: formatting, lints and types of the Python sources
test-python: packages-test
	tests/lint/run "$(CARGO_TARGET_DIR)/tools"

## test-lint: formatting and lints alone
test-lint: test-format test-python test-build

## test-build: compile and lint all tests
test-build: packages-test
	cargo test --locked --workspace --all-targets --no-run
	$(BINARIES)
	$(SLOW)

## test-clockless: the unit tests of evaluation, storage and the checkers of chaos
test-clockless: packages-test
	$(CARGO_TEST) $(addprefix --package ,$(CLOCKLESS) quorate-features) --lib --bins

## test-units: the unit tests of all other crates, and the rules of the code
test-units: packages-test
	tests/peers/gateways "$(CARGO_TARGET_DIR)/tools/gateways" nginx
	QUORATE_GATEWAYS="$(CARGO_TARGET_DIR)/tools/gateways" QUORATE_GATEWAYS_REQUIRED="$(if $(CI),nginx)" \
		$(CARGO_TEST) --workspace $(addprefix --exclude ,$(CLOCKLESS)) --lib --bins --test tidy --test features

## test-api: the integration tests of the API and the command line
test-api: packages-test
	$(INTEGRATION) $(API_TESTS)

## test-conformance: SpiceDB's own case files, from the folder QUORATE_CONFORMANCE_DIR; without it, these tests stay ignored
test-conformance: packages-test
ifdef QUORATE_CONFORMANCE_DIR
	$(CARGO_TEST) --lib --test integration -- --ignored $(CONFORMANCE_TESTS)
else
	@echo "ignored: the tests with SpiceDB's case files; CONTRIBUTING.md says how to get these"
endif

## test-clusters: all other integration tests
test-clusters: packages-test
	$(INTEGRATION) $(addprefix --skip ,$(API_TESTS))

## test-sim: 200 seeds of the simulation, and those that failed once
test-sim: packages-test
	cargo test --locked --test sim

## test-model: two random sequences, compared with a model of who should have what
test-model: packages-test
	$(BINARIES)
	$(LIMITED) tests/model/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-filters: list filters in PostgreSQL, MariaDB and SQLite, with random column types, through drivers and ORMs
test-filters: packages-test
	$(BINARIES)
	$(LIMITED) tests/filters/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-clients: the examples and the official clients, against a live cluster
test-clients: packages-test
	$(BINARIES)
	$(LIMITED) tests/clients/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-console: the web console in a headless Chromium, against a live cluster
test-console: packages-test
	$(BINARIES)
	$(LIMITED) tests/console/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-migrate: a migration from a real SpiceDB under load, killed repeatedly; options: SEED, and SPICEDB for a spicedb binary
test-migrate: packages-test
	$(BINARIES)
	SEED="$(SEED)" SPICEDB="$(SPICEDB)" $(LIMITED) tests/migrate/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-deploy: certificates, configurations, manifests and runbooks, checked against the program and each other
test-deploy: packages-test
	$(BINARIES)
	$(LIMITED) tests/deploy/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-regions: nodes that are 60 to 250 ms apart: idle, away, behind, joining, another leader, cut off; only as root.
## REGIONS="--help" says what else there is
test-regions: packages-test
	$(BINARIES)
	$(LIMITED) tests/regions/run "$(CARGO_TARGET_DIR)/debug/quorate" $(REGIONS)

## test-deny: licences, sources and known vulnerabilities of the dependencies, by cargo-deny and deny.toml
test-deny: packages-test
	tests/deny/run "$(CARGO_TARGET_DIR)/tools"

## test-dist: the packages of `make dist`, installed, run, upgraded and removed in a bare Debian; as root
test-dist: packages-test-dist dist
	$(LIMITED) tests/deploy/packages dist

## test-peers: the official suites of SpiceDB's clients, `zed`, examples for Go and Java, and gateways in front of an application.
## Not in CI: it needs Go 1.26.5, buf, Maven and a JDK 17
test-peers: packages-test
	$(BINARIES)
	$(LIMITED) tests/peers/run "$(CARGO_TARGET_DIR)/debug/quorate"

## test-released: nothing of the program RELEASED is missing, and a cluster of both works. Not in CI: it needs that program
test-released: packages-test
	$(BINARIES)
	$(LIMITED) tests/released/run "$(RELEASED)" "$(CARGO_TARGET_DIR)/debug/quorate"

## test-kubernetes: the Helm chart on three real kubelets, from the program RELEASED to a restore; as root. Not in CI
test-kubernetes: packages-test
	$(BINARIES)
	$(LIMITED) tests/kubernetes/run "$(CARGO_TARGET_DIR)/debug/quorate" "$(RELEASED)" "$(CARGO_TARGET_DIR)/tools/kubernetes"

## test-import: import a million relationships with `quorate relationship import`, and verify them; in the release binary
test-import: packages-test
	$(RELEASE)
	QUORATE_IMPORT_SIZE=$(IMPORT_SIZE) TEST_PROGRAM="$(CARGO_TARGET_DIR)/release/quorate" \
		$(CARGO_TEST) --test integration -- --nocapture import::

## cost: measure the cost of each consistency mode on leader and follower, in the release binary
cost: packages-test
	$(RELEASE)
	TEST_PROGRAM="$(CARGO_TARGET_DIR)/release/quorate" $(CARGO_TEST) --test integration -- --ignored --nocapture cost::

## differential: compare answers with those of a real SpiceDB, for random schemas, data and questions
differential: packages-test
	$(BINARIES)
	SEED="$(SEED)" ROUNDS="$(ROUNDS)" CASE="$(CASE)" ONLY="$(ONLY)" SPICEDB="$(SPICEDB)" \
		tests/differential/run spicedb "$(CARGO_TARGET_DIR)/debug/quorate"

## differential-openfga: the same with a real OpenFGA, for random models, tuples and requests
differential-openfga: packages-test
	$(BINARIES)
	SEED="$(SEED)" ROUNDS="$(ROUNDS)" CASE="$(CASE)" ONLY="$(ONLY)" OPENFGA="$(OPENFGA)" \
		tests/differential/run openfga "$(CARGO_TARGET_DIR)/debug/quorate"

## sim: simulate clusters under faults: SEEDS seeds beginning with FIRST, or a single SEED with its trace
sim: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$(FIRST) $(if $(SEED),QUORATE_SIM_SEED=$(SEED)) cargo test --locked --test sim

## sim-mutants: the same with deliberate bugs, each of which must be found; ONLY=lease,rows takes those with such a word
sim-mutants: packages-test
	QUORATE_SIM_MUTANTS="$(ONLY)" cargo test --locked --test sim

## proofs: hold the prover against a search of small worlds, on SEEDS random schemas beginning with FIRST
proofs: packages-test
	QUORATE_PROOFS_SEEDS=$(SEEDS) QUORATE_PROOFS_FIRST=$(FIRST) $(CARGO_TEST) -p quorate-prover -p quorate-features --lib no_world -- --nocapture

## proofs-mutants: the same with each rule of the prover broken in turn; the random schemas alone must catch nearly all
proofs-mutants: packages-test
	$(CARGO_TEST) -p quorate-prover -p quorate-features --lib tests::mutants -- --include-ignored --nocapture

## model: MINUTES of random sequences of all that gives and takes access, compared with a model; MODEL="--help" says more
model: packages-test
	$(BINARIES)
	tests/model/run "$(CARGO_TARGET_DIR)/debug/quorate" --seed $$(date +%s) --seconds $$(($(MINUTES) * 60)) $(MODEL)

## model-mutants: the same with a deliberate bug against each rule, each of which must be found
model-mutants: packages-test
	$(BINARIES)
	tests/model/run "$(CARGO_TARGET_DIR)/debug/quorate" --mutants

## fuzz: fuzz every decoder of outside data by coverage, for TIME seconds each
fuzz: packages-test
	$(WITHOUT_LINTS) tests/fuzz/run $(TIME) $(TARGETS)

## chaos: run five nodes under load and faults for about three minutes, and verify the history; as root, also with partitions and
## power cuts
chaos: packages-chaos
	$(BINARIES)
	"$(CARGO_TARGET_DIR)/debug/quorate-jepsen" run --binary "$(CARGO_TARGET_DIR)/debug/quorate" --expect quick $(CHAOS)

## chaos-mutants: the same with deliberate bugs, each of which must be found; a few of them, or all with ALL=1
chaos-mutants: packages-chaos
	$(BINARIES)
	"$(CARGO_TARGET_DIR)/debug/quorate-jepsen" mutants --binary "$(CARGO_TARGET_DIR)/debug/quorate" \
		--clean "$(CARGO_TARGET_DIR)/debug/quorate" $(if $(ALL),,--quick) $(CHAOS)

## chaos-release: MINUTES of chaos, on the release binary
chaos-release: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	"$(CARGO_TARGET_DIR)/release/quorate-jepsen" run --binary "$(CARGO_TARGET_DIR)/release/quorate" --name release \
		--seconds $$(($(MINUTES) * 60)) --clients 2 --writers 72 --expect release $(CHAOS)

## chaos-local-reads: the same with distant regions, two of which have local reads; as root
chaos-local-reads: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	"$(CARGO_TARGET_DIR)/release/quorate-jepsen" run --binary "$(CARGO_TARGET_DIR)/release/quorate" --name local-reads \
		--seconds $$(($(MINUTES) * 60)) --regions 0,30,75 --local-reads 2,3 --clients 12 --apart 20 --expect distant $(CHAOS)

## soak: half an hour of mixed load on the release binary, with few restarts; memory and open files must level off
soak: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	"$(CARGO_TARGET_DIR)/release/quorate-jepsen" run --binary "$(CARGO_TARGET_DIR)/release/quorate" --name soak \
		--seconds 1800 --clients 2 --faults restart --apart 120 --expect soak $(CHAOS)

## failover: how long writes pause when the leader is killed or hands over, compared with etcd; writes its table
failover: packages-bench
	$(RELEASE)
	benches/run failover "$(CARGO_TARGET_DIR)/release/quorate" --times $(TIMES) \
		--election-ms $(ELECTION_MS) --write docs/reference/performance.md

## distance: what each round trip between voters costs, how long a failover takes, and whether writes and linearizable reads under
## load take little more than their round trip, beside etcd's; as root; writes its tables
distance: packages-test
	$(RELEASE)
	tests/regions/run "$(CARGO_TARGET_DIR)/release/quorate" --away 0 100 200 --only cost failover --write docs/reference/performance.md
	tests/regions/run "$(CARGO_TARGET_DIR)/release/quorate" --away 0 60 150 0 --only latency --write docs/reference/performance.md

## overload: more load than a cluster can serve, and hostile clients; writes its tables
overload: packages-bench
	$(RELEASE)
	benches/run overload "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md \
		$(OVERLOAD)

## connector: what a connector to PostgreSQL keeps up with: ten million rows at first, then 20,000 changed rows a second
connector: packages-bench
	$(RELEASE)
	benches/run connector "$(CARGO_TARGET_DIR)/release/quorate" $(CONNECTOR)

## scim: what the first load of 50,000 people and 2,000 groups costs, and how soon a leaver is shut out
scim: packages
	$(RELEASE)
	benches/run scim "$(CARGO_TARGET_DIR)/release/quorate"

## edges: how much longer writes take that wait for enforcement points, and what a check costs an edge; writes its table
edges: packages-bench
	$(RELEASE)
	benches/run edges "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md $(EDGES)

## filter: the newest 20 of five million documents in PostgreSQL, by a filter and in two other ways; writes its table
filter: packages-bench
	$(RELEASE)
	benches/run filter "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md

## tokens: what a check costs with a token, beside one with a key
tokens: packages-bench
	$(RELEASE)
	benches/run tokens "$(CARGO_TARGET_DIR)/release/quorate"

## trail: what a write costs with the trail of changes, beside one without, loaded at the same time
trail: packages-bench
	$(RELEASE)
	benches/run trail "$(CARGO_TARGET_DIR)/release/quorate" $(TRAIL)

## growth: how import, export, backup, restart and deletion grow from a million relationships to ten, and what others notice;
## writes its table
growth: packages-bench
	$(RELEASE)
	benches/run growth "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md

## size: a node with 20 million relationships in 512 MiB, beside one that has all in memory; as root; writes its tables
size: packages-bench
	$(RELEASE)
	benches/run beyond_memory "$(CARGO_TARGET_DIR)/release/quorate" \
		--write docs/reference/performance.md $(SIZE)

## size-in-memory: what a hundred million relationships in memory cost one node, beside a million
size-in-memory: packages-bench
	$(RELEASE)
	benches/run size "$(CARGO_TARGET_DIR)/release/quorate" $(SIZE)

## bench-backup: what the continuous backup costs the writes, and how long a restore takes; writes its table
bench-backup: packages-bench
	$(RELEASE)
	benches/run backup "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md

## bench-etcd: compare writes and linearizable reads with etcd's; writes its table
bench-etcd: packages-bench
	$(RELEASE)
	benches/run etcd "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md

## bench: `make bench-etcd`, and then checks beside SpiceDB's and OpenFGA's; writes the tables of docs/reference/performance.md
bench: bench-etcd
	benches/run side_by_side "$(CARGO_TARGET_DIR)/release/quorate" --write docs/reference/performance.md $(BENCH)

## doc: the documentation of all crates, which must have no warnings
doc: packages
	$(WITHOUT_LINTS) RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps --lib

## reference: write docs/reference/cli.md and api.md from the help texts and the comments of proto/quorate/v1
reference: packages-test
	QUORATE_WRITE_REFERENCE=1 $(call unit,cli) -- the_reference_of

## fmt: format the sources
fmt:
	cargo fmt --all

## clean: remove the build folder
clean:
	cargo clean

# A mistyped name must not look like success.
unit integration: export TEST_FILTER = $(TEST)
# Other time limits than that of tests/time_limit.py.
proofs proofs-mutants test-peers test-kubernetes: export TEST_TIME_LIMIT ?= 14400
test-console: export TEST_TIME_LIMIT ?= 600

packages:
	@.ci/packages build

packages-test:
	@.ci/packages test

packages-chaos:
	@.ci/packages chaos

packages-dist:
	@.ci/packages dist

packages-test-dist:
	@.ci/packages test-dist

packages-bench:
	@.ci/packages bench
