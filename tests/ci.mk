# The targets that `make test`, `make test-slow` and `make test-extended` run. Each can also run alone.

# A seed, and a filter on the names of rows or cases. The help of each target says what they mean there.
SEED ?=
ONLY ?=
# A binary of SpiceDB, for `make test-migrate` and `make differential`.
SPICEDB ?=
# Arguments of `make test-regions`: make test-regions REGIONS="--away 150 150 150 --only idle --idle 30"
REGIONS ?=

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

# Only unpacks Debian's nginx: installing it would start a web server on this machine.
GATEWAYS = "$(CARGO_TARGET_DIR)/tools/gateways"
FETCH_NGINX = tests/third-party/gateways $(GATEWAYS) nginx

# The tests that need SpiceDB's case files.
CONFORMANCE_TESTS = the_conformance_schemas_are_read the_conformance_schemas_are_compared \
	cases_of_other_projects_hold files_of_another_project_hold

### Parts of `make test`, `make test-slow` and `make test-extended`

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
test-expensive: packages-test packages-chaos
	$(CLOCKLESS_TESTS) -- $(EXHAUSTIVE_TESTS)
	PROPTEST_CASES=$(MORE_CASES) $(CLOCKLESS_TESTS) -- $(RANDOM_TESTS) $(addprefix --skip ,$(EXHAUSTIVE_TESTS))
	$(call unit,jepsen)

## test-units: the unit tests of all other crates, `tidy`, and the examples in the Rust client's rustdoc
test-units: packages-test
	$(FETCH_NGINX)
	QUORATE_GATEWAYS=$(GATEWAYS) \
		$(CARGO_TEST) $(WITHOUT_CHAOS) $(addprefix --exclude ,$(CLOCKLESS)) --lib --test tidy
	cargo test --locked $(WITH_PROFILE) --package quorate-client $(AS_ALL_TESTS) --doc

## test-features: check that releases have no test code, and that all test builds use the same Cargo features
test-features: packages-test
	$(CARGO_TEST) --test features

## test-api: the integration tests of the API and the command line
test-api: packages-test
	$(FETCH_NGINX)
	PATH="$$PATH":$(GATEWAYS) $(CARGO_TEST) $(API_TESTS) -- --test-threads 4 api::

## test-conformance: SpiceDB's own case files, from the directory QUORATE_CONFORMANCE_DIR; skipped if that is not set
test-conformance: packages-test
ifdef QUORATE_CONFORMANCE_DIR
	$(CARGO_TEST) $(WITHOUT_CHAOS) --lib $(API_TESTS) -- --ignored $(CONFORMANCE_TESTS)
else
	@tests/harness/skip conformance "QUORATE_CONFORMANCE_DIR is not set; CONTRIBUTING.md says how to get SpiceDB's case files"
endif

## test-clusters: all other integration tests
test-clusters: packages-test-slow
	$(INTEGRATION) --skip api::

## test-sim: 50 seeds of the simulation, and the regression seeds, which also cover its other modes
test-sim: packages-test
	QUORATE_SIM_SEEDS=50 cargo test --locked --test sim

## test-model: the regression cases and a random sequence of operations, compared with a reference model of access
test-model: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/model/run $(PROGRAM) --sequences 1

## test-jobs: random jobs of each kind, whose every state is checked at a node, an edge and an output; ARGS="--rounds 20 --jobs 3" runs more
test-jobs: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/jobs/run $(PROGRAM) --mutants $(ARGS)
	$(LIMITED) tests/jobs/run-transfers $(PROGRAM)

## test-filters: list filters in PostgreSQL, MariaDB and SQLite, with random column types, through drivers and ORMs
test-filters: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/filters/run $(PROGRAM)

## test-clients: the examples and the official clients, against a live cluster
test-clients: packages-test
	$(BINARIES)
	$(LIMITED) tests/clients/run $(PROGRAM)

## test-sdk: the packages for Python and TypeScript, installed outside the checkout, against three nodes that fail; the
## Rust client goes through the failures too. ARGS=--long adds old dependencies and benchmarks
test-sdk: packages-test-slow
	$(BINARIES) --example sdk_driver
	$(LIMITED) tests/sdk/run $(PROGRAM) $(ARGS)

## test-console: the web console in a headless Chromium, against a live cluster
test-console: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/console/run $(PROGRAM)

## test-migrate: a migration from a real SpiceDB under load, killed repeatedly; options: SEED, and SPICEDB for a spicedb binary
test-migrate: packages-test-slow
	$(BINARIES)
	SEED="$(SEED)" SPICEDB="$(SPICEDB)" $(LIMITED) tests/migrate/run $(PROGRAM)

## test-copies: a short random history at a primary and its copy, and mutants that it must catch; ARGS="--help" lists the options
test-copies: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/copies/run $(PROGRAM) $(ARGS)

## test-move: stores that move between two clusters behind nginx; ARGS="--help" lists the options
test-move: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/move/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-bystanders-sample: a few rows of `make test-bystanders`, without demands on speed; SEED or ONLY selects others
test-bystanders-sample: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/bystanders/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" --sample --only "$(ONLY)" $(if $(SEED),--seed $(SEED))

## test-churn-short: `make test-churn` for one node and one edge, within a minute; judges only counts and gauges
test-churn-short: packages-test
	$(BINARIES)
	$(LIMITED) tests/churn/run $(PROGRAM) --short

## test-deploy: certificates, configurations, manifests and runbooks, checked against the binary and each other
test-deploy: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/deploy/run $(PROGRAM)

## test-regions: catch-up, joins, failover and partitions with 60 to 250 ms between nodes; as root.
## REGIONS="--help" lists the options
test-regions: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/regions/run $(PROGRAM) $(REGIONS)

## test-connectors: connectors and outputs under a sample of lasting faults of PostgreSQL and Kafka; as root
test-connectors: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/connectors/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools"

## test-stored-data: the data directories, backups and sources' positions that each release has stored; as root.
## ARGS="--only 1.7.0/sources" selects cases
test-stored-data: packages-test-slow
	$(BINARIES)
	$(LIMITED) tests/released/stored/run $(PROGRAM) "$(CARGO_TARGET_DIR)/tools" $(ARGS)

## test-deny: licences, sources and known vulnerabilities of the dependencies, by cargo-deny and deny.toml
test-deny: packages-test
	tests/deny/run "$(CARGO_TARGET_DIR)/tools"

# Overrides the default timeout in tests/time_limit.py.
test-expensive: export TEST_TIME_LIMIT ?= 1800
