# Start with `make run` or `make help`. CI runs `make test`, and then `make test-slow`.

# Cargo's build directory; override it in the environment.
export CARGO_TARGET_DIR ?= $(CURDIR)/target

# Nodes of tests and of `make run` have a small disk reserve, so that 2 GiB of free space are enough.
export QUORATE_DISK_RESERVE_PERCENT ?= 1

# Property tests try the same cases in every run, unless you set another seed.
export PROPTEST_RNG_SEED ?= 1

# Arguments of `quorate dev`, `mkdocs serve` or the script of a test: make run ARGS="--nodes 5 --no-example"
ARGS ?=
# How many relationships `make test-import` loads.
IMPORT_SIZE ?= 1000000

# For `make differential` and `make differential-openfga`: the first seed (default: the time), the number of seeds, a stored case
# to run instead, a regular expression for the kinds of differences to report, and the binaries of SpiceDB and OpenFGA.
SEED ?=
ROUNDS ?= 50
CASE ?=
ONLY ?=
SPICEDB ?=
OPENFGA ?=

# The binary of an earlier release, for `make test-released`, `make test-kubernetes` and `make test-bystanders`.
RELEASED ?=

# The number of seeds that `make sim` and `make proofs` run, and the first seed.
SEEDS ?= 5000
FIRST ?= 1

# For `make fuzz`: the seconds for each target, and substrings of the names of the targets to run.
TIME ?= 60
TARGETS ?=

# The benchmark that `make bench` runs, and its arguments: make bench NAME=overload BENCH="--only storm --scale 0.1"
# NAME is not taken from the environment, where some systems have the host's name.
NAME =
BENCH ?=

# Arguments of `make chaos`: make chaos CHAOS="--seed 7 --seconds 60 --faults lagging,pause"
CHAOS ?=
# Arguments of `make test-regions`: make test-regions REGIONS="--away 150 150 150 --only idle --idle 30"
REGIONS ?=
# Arguments of `make model`: make model MODEL="--seed 7 --seconds 60"
MODEL ?=
# If set, `make chaos-mutants` tries all bugs, not only the quick ones.
ALL ?=

# The minimum duration of `make model`, `make chaos-release` and `make chaos-local-reads`.
MINUTES ?= 15
# The directory below src/ that `make unit` tests, and a filter on test names for `make unit` and `make integration`.
CRATE ?=
TEST ?=

# The optimised build that `make build`, benchmarks and long runs use. `dist` is the one that `make dist` ships.
RELEASE_PROFILE ?= release

# The build that tests use. `quick` shares RocksDB and the third-party crates with `make run`. `dev` optimises both, for tests
# that put nodes under load. With TEST_PROFILE=dev, all test targets share one build.
QUICK_TESTS = unit tidy reference test-build test-clockless test-units test-features test-api test-conformance test-clients
TEST_PROFILE ?= $(if $(filter $@,$(QUICK_TESTS)),quick,dev)
by_profile = $(or $($(1)-$(TEST_PROFILE)),$(error TEST_PROFILE is "$(TEST_PROFILE)", but must be quick or dev))
WITH_PROFILE = $(call by_profile,options)
PROGRAM = "$(CARGO_TARGET_DIR)/$(call by_profile,directory)/quorate"
options-dev = --profile dev
directory-dev = debug
# Shares the intermediate files of `make run`, but not its output directory: test binaries contain deliberate bugs.
options-quick = --profile quick --config build/test.toml --config 'build.build-dir="$(CARGO_TARGET_DIR)"' \
	--target-dir "$(CARGO_TARGET_DIR)/test"
directory-quick = test/quick
# A first build is faster without this. While you edit, set it to 1 in the environment.
export CARGO_INCREMENTAL ?= 0

# Clippy compiles the test builds, which saves the ten minutes of a separate `cargo clippy`. Warnings are errors only in CI, so that
# a new lint in a later Rust does not stop the tests. Cargo recompiles our crates whenever these variables change.
export RUSTC_WORKSPACE_WRAPPER = clippy-driver
export CLIPPY_ARGS ?= $(if $(CI),-Dwarnings)
# So a build from another checkout is never taken for one of this checkout, whatever the file times say.
export CLIPPY_CONF_DIR = $(CURDIR)
# Other builds run without clippy, and take `incremental` from their profiles.
WITHOUT_LINTS = env -u RUSTC_WORKSPACE_WRAPPER -u CARGO_INCREMENTAL
RELEASE = $(WITHOUT_LINTS) cargo build --locked --profile $(RELEASE_PROFILE) --bin quorate
MEASURED = "$(CARGO_TARGET_DIR)/$(RELEASE_PROFILE)/quorate"

# Runs tests with a timeout for each, and continues after a failure.
CARGO_TEST = cargo test --locked $(WITH_PROFILE) --no-fail-fast \
	--config 'target."cfg(all())".runner="$(CURDIR)/tests/time_limit.py"'
# Runs a test script with that timeout.
LIMITED = tests/time_limit.py --as $@
# Integration tests mostly wait; `tests/integration/harness/turn.rs` limits how many run nodes at once.
INTEGRATION = QUORATE_RCLONE=$$(tests/third-party/rclone "$(CARGO_TARGET_DIR)/tools/rclone") \
	$(CARGO_TEST) --test integration -- --test-threads 4
# Enables the union of the features that tests need, so that all test builds share their dependencies: see `tests/cargo-features/`.
AS_ALL_TESTS = --package quorate-features --features quorate-features/shared
# The unit tests of one crate.
unit = $(CARGO_TEST) --package $(patsubst quorate-cli,quorate,quorate-$(subst /,-,$(1))) $(AS_ALL_TESTS) --lib

# The binaries that tests run, with the features of `cargo test --workspace`. Without a test among the targets, Cargo would
# resolve other features, and compile Tokio and all its dependents a second time.
BINARIES = cargo build --locked $(WITH_PROFILE) --workspace --bin quorate --test tidy

# Crates whose unit tests are CPU-bound and have no timeouts, so that they can run in the background at a low priority.
CLOCKLESS = quorate-core quorate-storage
CLOCKLESS_TESTS = $(CARGO_TEST) $(addprefix --package ,$(CLOCKLESS)) $(AS_ALL_TESTS) --lib
# Parts of the names of their expensive tests. `make test` tries FEW_CASES of the random ones, and skips the exhaustive ones.
# `make test-slow` tries MORE_CASES, and runs the exhaustive ones. `make test-seeds` tries all cases.
RANDOM_TESTS = engine::tests::property:: attribute_property:: dependency_property:: filter_property:: views_agree_with_the_store \
	work_grows_with_the_data both_stores_agree collection_changes_no_answer
EXHAUSTIVE_TESTS = model_check::nothing_revoked_is_allowed_below_a_relay_that_moves_ model_check::no_read_is_stale_ \
	the_comparison_catches_each_deliberate_bug leaves_an_earlier_whole_state a_crash_at_any_step_of_an_install
FEW_CASES = 4
MORE_CASES = 8

# Set if `make test-slow` follows, as in CI. `make test` then leaves out the few cases that are the first of MORE_CASES, and takes the
# API's tests from the binary of all integration tests.
BEFORE_SLOW ?=
API_TESTS = --test $(if $(BEFORE_SLOW),integration,api)

# `quorate-wire` is generated, and has no tests.
TESTED_CRATES = --workspace --exclude quorate-wire
# Those crates without the chaos harness, with the features of the whole workspace.
WITHOUT_CHAOS = $(TESTED_CRATES) --exclude quorate-jepsen --features quorate-features/shared

# The tests that need SpiceDB's case files.
CONFORMANCE_TESTS = the_conformance_schemas_are_read the_conformance_schemas_are_compared \
	cases_of_other_projects_hold files_of_another_project_hold

# Cargo hides the warnings of the compiler wrapper `build/rocksdb/c++`. Show this one, since it explains 15 more minutes of build.
SLOW = @ls -t "$(CARGO_TARGET_DIR)"/*/build/librocksdb-sys-*/output 2>/dev/null | head -n 1 | xargs \
	sed -n 's/^cargo::*warning=\(RocksDB is compiled file by file\)/warning: \1/p' >&2

.NOTPARALLEL:
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9 -]*\):.*/\1/p' $(MAKEFILE_LIST))

### Every day

## run: build quickly, start three nodes on this machine, and show commands to try
run: packages
	$(WITHOUT_LINTS) cargo build --profile quick --locked --package quorate $(AS_ALL_TESTS) --bin quorate
	$(SLOW)
	@exec "$(CARGO_TARGET_DIR)/quick/quorate" dev $(ARGS)

## build: build the optimised binary, for production and measurements
build: packages
	$(RELEASE)
	$(SLOW)

## test: formatting, lints, unit tests, and the API, the command line and official clients against live clusters
test: packages-test
	@.ci/parts test-format test-python test-build test-clockless beside test-units test-features test-api \
		test-conformance test-clients

## test-slow: clusters under faults, the simulation, the model test, edges, connectors, filters, client packages, deploy/, chaos
test-slow: packages-test
	@.ci/parts test-build-all test-sim+test-expensive beside test-clusters test-console then \
		docs+test-deny beside test-migrate test-deploy test-sdk then \
		test-model beside test-regions then test-bystanders-sample test-churn-short test-connectors test-move test-filters chaos

## unit: the unit tests of one crate: make unit CRATE=raft TEST=lease, or CRATE=cli/data
unit: packages-test
	$(call unit,$(or $(CRATE),$(error name a directory below src/: make unit CRATE=raft))) -- $(TEST)

## integration: tests with real nodes, filtered by name: make integration TEST=floors
integration: packages-test
	$(INTEGRATION) $(TEST)

## tidy: check layering, file lengths, and the links and paths in the documentation
tidy: packages-test
	$(CARGO_TEST) --test tidy

## reference: write docs/reference/cli.md and api.md from the help texts and the comments of proto/quorate/v1
reference: packages-test
	QUORATE_WRITE_REFERENCE=1 $(call unit,cli) -- the_reference_of

## docs: build the manual as a static site in target/site; fails on a broken link or anchor
docs: packages-docs
	docs/site/run build "$(CARGO_TARGET_DIR)"

## docs-serve: serve that site at http://127.0.0.1:8000, and rebuild it when a page changes
docs-serve: packages-docs
	docs/site/run serve "$(CARGO_TARGET_DIR)" $(ARGS)

## fmt: format the sources
fmt:
	cargo fmt --all

## clean: remove the build directory
clean:
	cargo clean

## help: list the everyday targets
help:
	@sed '/^### Parts of/,$$d' $(firstword $(MAKEFILE_LIST)) | $(LIST_TARGETS)

## help-all: list all targets: also single test suites, long runs, packaging and benchmarks
help-all:
	@$(LIST_TARGETS) $(MAKEFILE_LIST)

# Formats the comments that begin with `##` and `###`.
LIST_TARGETS = awk '/^\#\#\# / { printf "\n%s\n", substr($$0, 5); next } \
	/^\#\# [a-z0-9-]+: / { name = $$2; sub(/:$$/, "", name); sub(/^\#\# [a-z0-9-]+: /, ""); printf "%-24s %s\n", name, $$0; next } \
	/^\#\# / { printf "%-24s %s\n", "", substr($$0, 4) }'

### Parts of `make test` and `make test-slow`

## test-format: check the formatting of the Rust sources
test-format: packages-test
	cargo fmt --all --check

## test-python: formatting, lints and types of the Python sources
test-python: packages-test
	tests/lint/run "$(CARGO_TARGET_DIR)/tools"

## test-lint: formatting and lints alone
test-lint: test-format test-python test-build-all

## test-build: compile and lint what `make test` runs
test-build: packages-test
	$(CARGO_TEST) $(WITHOUT_CHAOS) --lib --test tidy $(API_TESTS) --no-run
	$(BINARIES)
	$(SLOW)

## test-build-all: compile and lint all tests and benchmarks, and run any tests in a `main.rs`
test-build-all: packages-test
	$(CARGO_TEST) $(TESTED_CRATES) --all-targets --no-run
	$(CARGO_TEST) --workspace --bins
	$(BINARIES)
	$(SLOW)

## test-clockless: the unit tests of evaluation and storage, with few cases of the expensive ones
test-clockless: packages-test
	$(CLOCKLESS_TESTS) -- $(addprefix --skip ,$(RANDOM_TESTS) $(EXHAUSTIVE_TESTS))
ifeq ($(BEFORE_SLOW),)
	PROPTEST_CASES=$(FEW_CASES) $(CLOCKLESS_TESTS) -- $(RANDOM_TESTS) $(addprefix --skip ,$(EXHAUSTIVE_TESTS))
endif

## test-expensive: the exhaustive tests, more cases of the random ones, and the unit tests of the chaos harness
test-expensive: packages-test
	$(CLOCKLESS_TESTS) -- $(EXHAUSTIVE_TESTS)
	PROPTEST_CASES=$(MORE_CASES) $(CLOCKLESS_TESTS) -- $(RANDOM_TESTS) $(addprefix --skip ,$(EXHAUSTIVE_TESTS))
	$(call unit,jepsen)

## test-units: the unit tests of all other crates, and `tidy`
test-units: packages-test
	tests/third-party/gateways "$(CARGO_TARGET_DIR)/tools/gateways" nginx
	QUORATE_GATEWAYS="$(CARGO_TARGET_DIR)/tools/gateways" QUORATE_GATEWAYS_REQUIRED="$(if $(CI),nginx)" \
		$(CARGO_TEST) $(WITHOUT_CHAOS) $(addprefix --exclude ,$(CLOCKLESS)) --lib --test tidy

## test-features: check that releases have no test code, and that all test builds use the same Cargo features
test-features: packages-test
	$(CARGO_TEST) --test features

## test-api: the integration tests of the API and the command line
test-api: packages-test
	$(CARGO_TEST) $(API_TESTS) -- --test-threads 4 api::

## test-conformance: SpiceDB's own case files, from the directory QUORATE_CONFORMANCE_DIR; ignored if that is not set
test-conformance: packages-test
ifdef QUORATE_CONFORMANCE_DIR
	$(CARGO_TEST) $(WITHOUT_CHAOS) --lib $(API_TESTS) -- --ignored $(CONFORMANCE_TESTS)
else
	@echo "ignored: the tests with SpiceDB's case files; CONTRIBUTING.md says how to get these"
endif

## test-clusters: all other integration tests
test-clusters: packages-test
	$(INTEGRATION) --skip api::

## test-sim: 50 seeds of the simulation, and the regression seeds, which also cover its other modes
test-sim: packages-test
	QUORATE_SIM_SEEDS=50 cargo test --locked --test sim

## test-model: the regression cases and a random sequence of operations, compared with a reference model of access
test-model: packages-test
	$(BINARIES)
	$(LIMITED) tests/model/run $(PROGRAM) --sequences 1

## test-filters: list filters in PostgreSQL, MariaDB and SQLite, with random column types, through drivers and ORMs
test-filters: packages-test
	$(BINARIES)
	$(LIMITED) tests/filters/run $(PROGRAM)

## test-clients: the examples and the official clients, against a live cluster
test-clients: packages-test
	$(BINARIES)
	$(LIMITED) tests/clients/run $(PROGRAM)

## test-sdk: the packages for Python and TypeScript, installed outside the checkout, against three nodes that fail; the
## Rust client goes through the failures too. ARGS=--long adds old dependencies and benchmarks
test-sdk: packages-test
	$(BINARIES) --example sdk_driver
	$(LIMITED) tests/sdk/run $(PROGRAM) $(ARGS)

## test-console: the web console in a headless Chromium, against a live cluster
test-console: packages-test
	$(BINARIES)
	$(LIMITED) tests/console/run $(PROGRAM)

## test-migrate: a migration from a real SpiceDB under load, killed repeatedly; options: SEED, and SPICEDB for a spicedb binary
test-migrate: packages-test
	$(BINARIES)
	SEED="$(SEED)" SPICEDB="$(SPICEDB)" $(LIMITED) tests/migrate/run $(PROGRAM)

## test-move: stores that move between two clusters behind nginx; ARGS="--help" lists the options
test-move: packages-test
	$(BINARIES)
	$(LIMITED) tests/move/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-move-all: the same, and stores that PostgreSQL and SCIM feed, and a pause of a minute
test-move-all: packages-test
	$(BINARIES)
	$(LIMITED) tests/move/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --all

## test-bystanders-sample: a few rows of `make test-bystanders`, without demands on speed; SEED or ONLY selects others
test-bystanders-sample: packages-test
	$(BINARIES)
	$(LIMITED) tests/bystanders/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --sample --only "$(ONLY)" $(if $(SEED),--seed $(SEED))

## test-churn-short: `make test-churn` for one node and one edge, within a minute; judges only counts and gauges
test-churn-short: packages-test
	$(BINARIES)
	$(LIMITED) tests/churn/run $(PROGRAM) --short

## test-deploy: certificates, configurations, manifests and runbooks, checked against the binary and each other
test-deploy: packages-test
	$(BINARIES)
	$(LIMITED) tests/deploy/run $(PROGRAM)

## test-regions: catch-up, joins, failover and partitions with 60 to 250 ms between nodes; as root.
## REGIONS="--help" lists the options
test-regions: packages-test
	$(BINARIES)
	$(LIMITED) tests/regions/run $(PROGRAM) $(REGIONS)

## test-connectors: connectors and outputs under a sample of lasting faults of PostgreSQL and Kafka; as root
test-connectors: packages-test
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools"

## test-connectors-all: the same with all faults
test-connectors-all: packages-test
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --all

## test-kafka-histories: more random histories of a Kafka source; with the binary RELEASED, also a rollback. Not in CI
test-kafka-histories: export TEST_HISTORIES ?= 100
test-kafka-histories: export TEST_RELEASED = $(abspath $(RELEASED))
test-kafka-histories: export TEST_TIME_LIMIT ?= 1800
test-kafka-histories: packages-test
	$(INTEGRATION) connect::kafka::histories $(if $(RELEASED),--include-ignored)

## test-connectors-kafka: the faults of Kafka with three brokers; as root. Not in CI
test-connectors-kafka: packages-test
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --jobs 1 \
		--only kafka-cluster-losses kafka-cluster-outages

## test-connectors-healthy: connectors and outputs raise no alarm under healthy conditions of PostgreSQL; as root. With the
## binary RELEASED, also a rolling update of an output behind PgBouncer. Not in CI
test-connectors-healthy: export TEST_RELEASED = $(abspath $(RELEASED))
test-connectors-healthy: packages-test
	@.ci/packages connectors-healthy
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --healthy

## test-deny: licences, sources and known vulnerabilities of the dependencies, by cargo-deny and deny.toml
test-deny: packages-test
	tests/deny/run "$(CARGO_TARGET_DIR)/tools"

### Releases, long runs and benchmarks

## test-seeds: the seeds and cases of which CI runs only the first: 280 simulations, the expensive property tests in full, and two
## sequences of the model test. Not in CI
test-seeds: packages-test
	cargo test --locked --test sim
	$(CLOCKLESS_TESTS) -- $(RANDOM_TESTS) $(addprefix --skip ,$(EXHAUSTIVE_TESTS))
	$(BINARIES)
	$(LIMITED) tests/model/run $(PROGRAM)

## build-measure: `make build` for profiling: recompiles much faster, and runs a little slower
build-measure: packages
	$(RELEASE) --config build/measure.toml

## sdk: the clients for Python and TypeScript, in dist/: a wheel and a tarball for npm
sdk: packages-sdk
	SDK_CACHE="$(CARGO_TARGET_DIR)/tools/sdk" src/sdk/build dist

## dist: packages to install without a compiler, in dist/: a .deb, a tarball, debug symbols for both, and those of `make sdk`
dist: RELEASE_PROFILE = dist
dist: packages packages-dist
	$(RELEASE)
	$(SLOW)
	deploy/dist/make $(MEASURED) dist
	$(MAKE) --no-print-directory sdk
	cd dist && sha256sum quorate_client-*.whl quorate-client-*.tgz >>SHA256SUMS

## test-packaging: `make test-deploy` with its slow checks of the packages and the Helm chart. Not in CI
test-packaging: packages-test
	$(BINARIES)
	$(LIMITED) tests/deploy/run $(PROGRAM) --all

## test-dist: the packages of `make dist`, installed, run, upgraded and removed in a bare Debian, and the limits of depth
## on their binary; as root
test-dist: RELEASE_PROFILE = dist
test-dist: packages-test-dist dist
	$(LIMITED) tests/deploy/packages dist
	$(LIMITED) tests/depth/run $(MEASURED)

## test-peers: the official suites of SpiceDB's clients, `zed`, examples for Go and Java, and gateways in front of an application.
## Not in CI: it needs Go 1.26.5, buf, Maven and a JDK 17
test-peers: packages-test
	$(BINARIES)
	$(LIMITED) tests/third-party/run $(PROGRAM)

## test-services: random filters in MySQL and OpenSearch, searches with pgvector, and a continuous backup with restores on Azurite.
## It installs these; ARGS=opensearch selects one. Not in CI: it needs micromamba
test-services: packages-test
	$(BINARIES)
	$(LIMITED) tests/services/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-proxies: the packages and the command line behind nginx and Envoy, while nodes fail. ARGS=envoy selects by name. Not in CI
test-proxies: packages-test
	$(BINARIES)
	$(LIMITED) tests/proxies/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-go-java: the connection files and examples for Go and Java while nodes fail, and plain clients behind HAProxy.
## ARGS=plain selects a part. Not in CI: it needs Go, Maven, a JDK 17, and buf or micromamba
test-go-java: packages-test
	$(BINARIES)
	$(LIMITED) tests/sdk/go-java $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-h2spec: the conformance suite of HTTP/2, against the gRPC port of a node. Not in CI: it needs Go
test-h2spec: packages-test
	$(BINARIES)
	$(LIMITED) tests/third-party/h2spec $(PROGRAM)

## test-released: check compatibility with the binary RELEASED, and run a mixed-version cluster. If RELEASED is a commit,
## run its tests of the packages for Python and Node.js against today's packages. Not in CI
test-released: packages-test
	$(BINARIES)
	$(LIMITED) tests/released/run "$(RELEASED)" $(PROGRAM)

## test-bystanders: clients that did nothing wrong, beside each kind of client that strains a node; in the release binary.
## ONLY=watches,flood selects rows by name; RELEASED is a binary to compare with. Not in CI
test-bystanders: packages-test
	$(RELEASE)
	tests/bystanders/run $(MEASURED) "$(CARGO_TARGET_DIR)/tools" --only "$(ONLY)" $(if $(RELEASED),--released "$(RELEASED)")

## test-leaks: calls on every route, ended in every way, leave nothing behind; in the release binary. Not in CI
test-leaks: packages-test
	$(RELEASE)
	tests/leaks/run $(MEASURED) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-churn: ids, values, suspensions and stores come and go; memory, disk and CPU time of every process must level off. Not in CI
test-churn: packages-test
	$(BINARIES)
	$(LIMITED) tests/churn/run $(PROGRAM)

## test-kubernetes: the Helm chart on three real kubelets, from an upgrade of the binary RELEASED to a restore; as root. Not in CI
test-kubernetes: packages-test
	$(BINARIES)
	$(LIMITED) tests/kubernetes/run $(PROGRAM) "$(RELEASED)" "$(CARGO_TARGET_DIR)/tools/kubernetes"

## test-import: import a million relationships with `quorate relationship import`, and verify them; in the release binary
test-import: packages-test
	$(RELEASE)
	QUORATE_IMPORT_SIZE=$(IMPORT_SIZE) TEST_PROGRAM=$(MEASURED) \
		$(CARGO_TEST) --test integration -- --nocapture import::

## differential: compare answers with those of a real SpiceDB, for random schemas, data and queries
differential: packages-test
	$(BINARIES)
	SEED="$(SEED)" ROUNDS="$(ROUNDS)" CASE="$(CASE)" ONLY="$(ONLY)" SPICEDB="$(SPICEDB)" \
		tests/differential/run spicedb $(PROGRAM)

## differential-openfga: the same with a real OpenFGA, for random models, tuples and requests
differential-openfga: packages-test
	$(BINARIES)
	SEED="$(SEED)" ROUNDS="$(ROUNDS)" CASE="$(CASE)" ONLY="$(ONLY)" OPENFGA="$(OPENFGA)" \
		tests/differential/run openfga $(PROGRAM)

## sim: simulate clusters under faults: SEEDS seeds beginning with FIRST, or a single SEED with its trace
sim: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$(FIRST) $(if $(SEED),QUORATE_SIM_SEED=$(SEED)) cargo test --locked --test sim

## sim-liveness: SEEDS simulations in which a healthy quorum must serve, while the other nodes have permanent faults
sim-liveness: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$$((999999999999 + $(FIRST))) cargo test --locked --test sim

## sim-stability: SEEDS simulations in which a healthy leader must stay through restarts, joins, imports and long snapshots
sim-stability: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$$((1999999999999 + $(FIRST))) cargo test --locked --test sim

## sim-membership: SEEDS simulations in which no change of the members may stop the writes, while a node catches up
sim-membership: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$$((2999999999999 + $(FIRST))) cargo test --locked --test sim

## sim-mutants: the same with deliberate bugs, each of which must be caught; ONLY=lease,rows filters them by name
sim-mutants: packages-test
	QUORATE_SIM_MUTANTS="$(ONLY)" cargo test --locked --test sim

## proofs: compare the prover with a search of small data sets, on SEEDS random schemas beginning with FIRST
proofs: packages-test
	QUORATE_PROOFS_SEEDS=$(SEEDS) QUORATE_PROOFS_FIRST=$(FIRST) $(CARGO_TEST) -p quorate-prover $(AS_ALL_TESTS) --lib no_world -- --nocapture

## proofs-mutants: the same with each rule of the prover broken in turn; the random schemas alone must catch nearly all
proofs-mutants: packages-test
	$(CARGO_TEST) -p quorate-prover $(AS_ALL_TESTS) --lib tests::mutants -- --include-ignored --nocapture

## model: MINUTES of random grants and revocations, compared with a reference model; MODEL="--help" lists the options
model: packages-test
	$(BINARIES)
	tests/model/run $(PROGRAM) --seed $$(date +%s) --seconds $$(($(MINUTES) * 60)) $(MODEL)

## model-mutants: the same with a deliberate bug against each rule, each of which must be found
model-mutants: packages-test
	$(BINARIES)
	tests/model/run $(PROGRAM) --mutants

## fuzz: coverage-guided fuzzing of every decoder of untrusted input, for TIME seconds each
fuzz: packages-test
	$(WITHOUT_LINTS) tests/fuzz/run $(TIME) $(TARGETS)

## chaos: run five nodes under load and faults for about three minutes, and verify the history; as root, also with partitions and
## power cuts
chaos: packages-chaos
	$(BINARIES) --bin quorate-jepsen
	$(PROGRAM)-jepsen run --binary $(PROGRAM) --expect quick $(CHAOS)

## chaos-mutants: the same with deliberate bugs, each of which must be found; a few of them, or all with ALL=1
chaos-mutants: packages-chaos
	$(BINARIES) --bin quorate-jepsen
	$(PROGRAM)-jepsen mutants --binary $(PROGRAM) \
		--clean $(PROGRAM) $(if $(ALL),,--quick) $(CHAOS)

## chaos-release: MINUTES of chaos, on the release binary
chaos-release: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	$(MEASURED)-jepsen run --binary $(MEASURED) --name release \
		--seconds $$(($(MINUTES) * 60)) --clients 2 --writers 72 --expect release $(CHAOS)

## chaos-local-reads: the same with distant regions, two of which have local reads; as root
chaos-local-reads: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	$(MEASURED)-jepsen run --binary $(MEASURED) --name local-reads \
		--seconds $$(($(MINUTES) * 60)) --regions 0,30,75 --local-reads 2,3 --clients 12 --apart 20 --expect distant $(CHAOS)

## soak: half an hour of mixed load on the release binary, with few restarts; memory and open files must level off
soak: packages-chaos
	$(RELEASE) --bin quorate-jepsen
	$(MEASURED)-jepsen run --binary $(MEASURED) --name soak \
		--seconds 1800 --clients 2 --faults restart --apart 120 --expect soak $(CHAOS)

## bench: a benchmark on the release binary; benches/README.md describes them, and says which write the performance page.
## NAME is one of: etcd side_by_side availability failover distance cost edges overload goodput growth backup beyond_memory size
## expiring connector scim filter tenants tokens trail. Without NAME, the first two run. BENCH="--help" lists the options of one
bench: packages-bench
	$(RELEASE)
	$(if $(NAME),$(call benchmark,$(NAME),$(BENCH)),$(call benchmark,etcd) && $(call benchmark,side_by_side,$(BENCH)))
	benches/run charts docs/reference/performance.md

TABLES = --write docs/reference/performance.md
WITH_TABLES = etcd side_by_side availability failover overload beyond_memory tenants filter
benchmark = $(or $(benchmark-$(1)),benches/run $(1) $(MEASURED) $(if $(filter $(1),$(WITH_TABLES)),$(TABLES))) $(2)
benchmark-cost = .ci/packages test && TEST_PROGRAM=$(MEASURED) $(CARGO_TEST) --test integration -- --ignored --nocapture cost::
benchmark-distance = tests/regions/run $(MEASURED) --away 0 100 200 --only cost failover && \
	tests/regions/run $(MEASURED) --away 0 60 150 0 --only latency $(TABLES)

# Aliases for the targets and variables of version 1.0.0.
cost distance failover overload connector scim edges filter tokens trail growth size size-in-memory bench-backup bench-etcd:
	@$(MAKE) bench NAME=$(or $(name-$@),$(@:bench-%=%)) BENCH="$(arguments-$@)$(OVERLOAD)$(CONNECTOR)$(EDGES)$(TRAIL)$(SIZE)"
name-size = beyond_memory
name-size-in-memory = size
arguments-failover = $(if $(TIMES),--times $(TIMES)) $(if $(ELECTION_MS),--election-ms $(ELECTION_MS))

## doc: build the rustdoc of all crates; fails on warnings
doc: packages
	$(WITHOUT_LINTS) RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps --lib

# A filter that matches no test must fail.
unit integration: export TEST_FILTER = $(TEST)
# Overrides of the default timeout in tests/time_limit.py.
proofs proofs-mutants test-peers test-kubernetes: export TEST_TIME_LIMIT ?= 14400
test-expensive test-seeds test-packaging test-connectors-healthy test-connectors-kafka: export TEST_TIME_LIMIT ?= 1800
test-services test-connectors-all test-go-java test-released: export TEST_TIME_LIMIT ?= 1800

packages:
	@.ci/packages build

packages-test:
	@.ci/packages test

packages-chaos:
	@.ci/packages chaos

packages-docs:
	@.ci/packages docs

packages-sdk:
	@.ci/packages sdk

packages-dist:
	@.ci/packages dist

packages-test-dist:
	@.ci/packages test-dist

packages-bench:
	@.ci/packages bench
