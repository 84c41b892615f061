# The tests that CI leaves out, long runs and benchmarks. CI also runs `make chaos` once.

# How many relationships `make test-import` loads.
IMPORT_SIZE ?= 1000000

# For `make differential` and `make differential-openfga`: the number of seeds, a stored case to run instead, and a binary of OpenFGA.
# SEED is the first seed (default: the time), and ONLY a regular expression for the kinds of differences to report.
ROUNDS ?= 50
CASE ?=
OPENFGA ?=

# The binary of an earlier release, for `make test-released`, `make test-kubernetes` and `make test-bystanders`.
RELEASED ?=

# The number of seeds that `make sim` and `make proofs` run, and the first seed, also of `make test-seeds`.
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
# Arguments of `make model`: make model MODEL="--seed 7 --seconds 60"
MODEL ?=
# If set, `make chaos-mutants` tries all bugs, not only the quick ones.
ALL ?=

# The minimum duration of `make model`, `make chaos-release` and `make chaos-local-reads`.
MINUTES ?= 15

### Long runs and benchmarks

## test-seeds: the seeds and cases of which CI runs only the first: 280 simulations, the expensive property tests in full, and two
## sequences of the model test. FIRST and PROPTEST_RNG_SEED select other seeds. Not in CI
test-seeds: packages-test-slow
	QUORATE_SIM_FIRST=$(FIRST) cargo test --locked --test sim
	$(CLOCKLESS_TESTS) -- $(RANDOM_TESTS) $(addprefix --skip ,$(EXHAUSTIVE_TESTS))
	$(BINARIES)
	$(LIMITED) tests/model/run $(PROGRAM) --seed $(FIRST)

## test-transfers: many random imports, migrations and copies in OpenFGA's protocol, with deliberate bugs. Not in CI
test-transfers: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/jobs/run-transfers $(PROGRAM) --jobs 25 --slow --mutants

## test-copies-long: `make test-copies` for ten minutes, with three nodes in each cluster, and all mutants; option: SEED. Not in CI
test-copies-long: packages-test-slow
	$(BINARIES)
	tests/copies/run $(PROGRAM) --all --seconds 600 --nodes 3 --seed $(or $(SEED),1)

## test-move-all: `make test-move`, and stores that PostgreSQL and SCIM feed, and a pause of a minute. Not in CI
test-move-all: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/move/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --all

## test-connectors-all: `make test-connectors` with all faults. Not in CI
test-connectors-all: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --all

## test-kafka-histories: more random histories of a Kafka source; with the binary RELEASED, also a rollback. Not in CI
test-kafka-histories: export TEST_HISTORIES ?= 100
test-kafka-histories: export TEST_RELEASED = $(abspath $(RELEASED))
test-kafka-histories: export TEST_TIME_LIMIT ?= 1800
test-kafka-histories: packages-test-slow
	$(INTEGRATION) connect::kafka::histories $(if $(RELEASED),--include-ignored)

## test-connectors-kafka: the faults of Kafka with three brokers; as root. Not in CI
test-connectors-kafka: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --jobs 1 \
		--only kafka-cluster-losses kafka-cluster-outages

## test-connectors-healthy: connectors and outputs raise no alarm under healthy conditions of PostgreSQL; as root. With the
## binary RELEASED, also a rolling update of an output behind PgBouncer. Not in CI
test-connectors-healthy: export TEST_RELEASED = $(abspath $(RELEASED))
test-connectors-healthy: packages-test-slow
	@.ci/packages connectors-healthy
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --healthy

## test-packaging: `make test-deploy` with its slow checks of the packages and the Helm chart. Not in CI
test-packaging: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/deploy/run $(PROGRAM) --all

## test-dist: the packages of `make dist`, installed, run, upgraded and removed in a bare Debian, and the limits of depth
## on their binary; as root
test-dist: RELEASE_PROFILE = dist
test-dist: packages-test-dist dist
	$(LIMITED) tests/deploy/packages dist
	$(LIMITED) tests/depth/run $(MEASURED)

## test-peers: the official suites of SpiceDB's clients, `zed`, examples for Go and Java, and gateways in front of an application.
## Not in CI: it needs Go 1.27, buf, Maven 3.10 and Java 25
test-peers: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/third-party/run $(PROGRAM)

## test-services: random filters in MySQL and OpenSearch, searches with pgvector, and a continuous backup with restores on Azurite.
## It installs these; ARGS=opensearch selects one. Not in CI: it needs micromamba
test-services: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/services/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-proxies: the packages and the command line behind nginx and Envoy, while nodes fail. ARGS=envoy selects by name. Not in CI
test-proxies: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/proxies/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-go-java: the connection files and examples for Go and Java while nodes fail, and plain clients behind HAProxy.
## ARGS=plain selects a part. Not in CI: it needs Go 1.27, Maven 3.10, Java 25, and buf or micromamba
test-go-java: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/sdk/go-java $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-h2spec: the conformance suite of HTTP/2, against the gRPC port of a node. Not in CI: it needs Go
test-h2spec: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/third-party/h2spec $(PROGRAM)

## test-released: check compatibility with RELEASED, the last release's binary, and run a mixed-version cluster.
## If RELEASED is a commit, run its tests of the packages for Python and Node.js against today's packages. Not in CI
test-released: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/released/run "$(RELEASED)" $(PROGRAM)

## add-stored-data: write the data of this version into tests/released/data/, with the release binary, and test that data; as root
add-stored-data: packages-test-slow
	$(RELEASE)
	$(LIMITED) tests/released/stored/run $(MEASURED) "$(CARGO_TARGET_DIR)/tools" --add

## test-bystanders: clients that did nothing wrong, beside each kind of client that strains a node; in the release binary.
## ONLY=watches,flood selects rows by name; RELEASED is a binary to compare with. Not in CI
test-bystanders: packages-test-slow
	$(RELEASE)
	tests/bystanders/run $(MEASURED) "$(CARGO_TARGET_DIR)/tools" --only "$(ONLY)" $(if $(RELEASED),--released "$(RELEASED)")

## test-leaks: calls on every route, ended in every way, leave nothing behind; in the release binary. Not in CI
test-leaks: packages-test-slow
	$(RELEASE)
	tests/leaks/run $(MEASURED) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-churn: ids, values, suspensions and stores come and go; memory, disk and CPU time of every process must level off. Not in CI
test-churn: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/churn/run $(PROGRAM)

## test-arm: cross-build for Arm Linux, and run clusters of x86-64 and emulated Arm nodes; on x86-64 Debian. Not in CI
test-arm: packages-arm packages-test
	$(BINARIES)
	$(WITHOUT_LINTS) tests/arm/build "$(CARGO_TARGET_DIR)/arm"
	$(LIMITED) tests/arm/run $(PROGRAM) "$(CARGO_TARGET_DIR)/arm/quorate"

## test-kubernetes: the Helm chart on three real kubelets, from an upgrade of the binary RELEASED to a restore; as root. Not in CI
test-kubernetes: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/kubernetes/run $(PROGRAM) "$(RELEASED)" "$(CARGO_TARGET_DIR)/tools/kubernetes"

## test-import: import a million relationships with `quorate relationship import`, and verify them; in the release binary
test-import: packages-test-slow
	$(RELEASE)
	QUORATE_IMPORT_SIZE=$(IMPORT_SIZE) TEST_PROGRAM=$(MEASURED) \
		$(CARGO_TEST) --test integration -- --nocapture import::

## differential: compare answers with those of a real SpiceDB, for random schemas, data and queries
differential: packages-test-slow
	$(BINARIES)
	SEED="$(SEED)" ROUNDS="$(ROUNDS)" CASE="$(CASE)" ONLY="$(ONLY)" SPICEDB="$(SPICEDB)" \
		tests/differential/run spicedb $(PROGRAM)

## differential-openfga: the same with a real OpenFGA, for random models, tuples and requests
differential-openfga: packages-test-slow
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

## sim-keys: SEEDS simulations in which cluster keys are created and removed under faults
sim-keys: packages-test
	QUORATE_SIM_SEEDS=$(SEEDS) QUORATE_SIM_FIRST=$$((3999999999999 + $(FIRST))) cargo test --locked --test sim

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
model: packages-test-slow
	$(BINARIES)
	tests/model/run $(PROGRAM) --seed $$(date +%s) --seconds $$(($(MINUTES) * 60)) $(MODEL)

## model-mutants: the same with a deliberate bug against each rule, each of which must be found
model-mutants: packages-test-slow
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
## expiring connector scim filter tenants tokens trail counts breadth. Without NAME, the first two run. BENCH="--help" lists options
bench: packages-bench
	$(RELEASE)
	$(if $(NAME),$(call benchmark,$(NAME),$(BENCH)),$(call benchmark,etcd) && $(call benchmark,side_by_side,$(BENCH)))
	benches/run charts docs/reference/performance.md

TABLES = --write docs/reference/performance.md
WITH_TABLES = etcd side_by_side availability failover overload beyond_memory tenants filter
benchmark = $(or $(benchmark-$(1)),benches/run $(1) $(MEASURED) $(if $(filter $(1),$(WITH_TABLES)),$(TABLES))) $(2)
benchmark-counts = .ci/packages counts && benches/run counts $(MEASURED) $(TABLES)
benchmark-cost = .ci/packages test-slow && TEST_PROGRAM=$(MEASURED) $(CARGO_TEST) --test integration -- --ignored --nocapture cost::
benchmark-distance = tests/regions/run $(MEASURED) --away 0 100 200 --only cost failover && \
	tests/regions/run $(MEASURED) --away 0 60 150 0 --only latency $(TABLES)

# Overrides of the default timeout in tests/time_limit.py.
proofs proofs-mutants test-peers test-kubernetes: export TEST_TIME_LIMIT ?= 14400
test-seeds test-packaging test-connectors-healthy test-connectors-kafka: export TEST_TIME_LIMIT ?= 1800
test-arm test-services test-connectors-all test-go-java test-released: export TEST_TIME_LIMIT ?= 1800
