# How the targets call Cargo: directories, profiles, lints, and the commands that build and run tests.

# Cargo's build directory; override it in the environment.
export CARGO_TARGET_DIR ?= $(CURDIR)/target

# Nodes of tests have a small disk reserve, so that 2 GiB of free space are enough.
export QUORATE_DISK_RESERVE_PERCENT ?= 1

# Property tests try the same cases in every run, unless you set another seed.
export PROPTEST_RNG_SEED ?= 1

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
options-quick = --profile quick --config build/test.toml --config "build.build-dir=\"$(CARGO_TARGET_DIR)\"" \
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
RELEASE = $(WITHOUT_LINTS) $(or $(build-$(RELEASE_PROFILE)),cargo build --locked --profile $(RELEASE_PROFILE) --bin quorate)
# Profile-guided, for every target that uses this build.
build-dist = deploy/dist/build
MEASURED = "$(CARGO_TARGET_DIR)/$(RELEASE_PROFILE)/quorate"

# Runs tests with a timeout for each, and continues after a failure. Cargo makes the runner's path absolute, with any spaces.
CARGO_TEST = cargo test --locked $(WITH_PROFILE) --no-fail-fast \
	--config 'target."cfg(all())".runner=["tests/time_limit.py"]'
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

# Cargo hides the warnings of the compiler wrapper `build/rocksdb/c++`. Show this one, since it explains 15 more minutes of build.
SLOW = @ls -t "$(CARGO_TARGET_DIR)"/*/build/librocksdb-sys/*/run/stdout "$(CARGO_TARGET_DIR)"/*/dist/build/librocksdb-sys/*/run/stdout \
	2>/dev/null | head -n 1 | tr '\n' '\0' | xargs -0 \
	sed -n 's/^cargo::*warning=\(RocksDB is compiled file by file\)/warning: \1/p' >&2
