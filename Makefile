# Start with `make run` or `make help`. CI runs `make test`, `make test-slow` and `make test-extended`.
# This file has the everyday targets. Its last lines name the files with the others.

# Arguments of `quorate dev`, `mkdocs serve` or the script of a test: make run ARGS="--nodes 5 --no-example"
ARGS ?=
# The directory below src/ that `make unit` tests, and a filter on test names for `make unit` and `make integration`.
CRATE ?=
TEST ?=

include build/cargo.mk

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
	@.ci/parts test-format test-build test-python+test-clockless beside test-units test-features test-api \
		test-conformance test-clients

## test-slow: clusters under faults, the simulation, the model test, edges, connectors, filters, client packages, deploy/, chaos
test-slow: packages-test-slow packages-chaos
	@.ci/parts test-build-all test-sim+test-expensive beside test-clusters then \
		docs+test-model+test-jobs+test-filters beside test-console test-migrate test-deploy test-sdk then \
		test-stored-data beside test-copies test-connectors then \
		chaos

## test-extended: distant regions, store moves, bystanders, churn and the licences of dependencies. Not in `.ci/run`
test-extended: packages-test-slow
	@.ci/parts test-build-all test-deny beside test-regions test-bystanders-sample test-churn-short test-move

# A filter that matches no test must fail.
unit integration: export TEST_FILTER = $(TEST)

## unit: the unit tests of one crate: make unit CRATE=raft TEST=lease, or CRATE=cli/data
unit: packages-test
	$(call unit,$(or $(CRATE),$(error name a directory below src/: make unit CRATE=raft))) -- $(TEST)

## integration: tests with real nodes, filtered by name: make integration TEST=floors
integration: packages-test-slow
	$(FETCH_NGINX)
	PATH="$$PATH":$(GATEWAYS) $(INTEGRATION) $(TEST)

## tidy: check layering, file lengths, and the links and paths in the documentation
tidy: packages-test
	$(CARGO_TEST) --test tidy

## reference: write docs/reference/cli.md and api.md from the help texts and the comments of proto/quorate/v1
reference: packages-test
	QUORATE_WRITE_REFERENCE=1 $(call unit,cli) -- the_reference_of

## wire: write src/wire/generated from proto/; a unit test fails while those files are stale
wire: packages-test
	QUORATE_WRITE_WIRE=1 $(call unit,wire-generator)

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
	@$(LIST_TARGETS) $(firstword $(MAKEFILE_LIST))

## help-all: list all targets: also single test suites, long runs, packaging and benchmarks
help-all:
	@$(LIST_TARGETS) $(MAKEFILE_LIST)

# Formats the comments that begin with `##` and `###`.
LIST_TARGETS = awk '/^\#\#\# / { printf "\n%s\n", substr($$0, 5); next } \
	/^\#\# [a-z0-9-]+: / { name = $$2; sub(/:$$/, "", name); sub(/^\#\# [a-z0-9-]+: /, ""); printf "%-24s %s\n", name, $$0; next } \
	/^\#\# / { printf "%-24s %s\n", "", substr($$0, 4) }'

# The parts of `make test` and `make test-slow`.
include tests/ci.mk
# Tests outside CI, long runs and benchmarks.
include tests/long.mk
# What a release ships.
include build/release.mk
# The system packages that targets install.
include build/packages.mk

.NOTPARALLEL:
# After the last `include`, since it reads all files.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9 -]*\):.*/\1/p' $(MAKEFILE_LIST))
