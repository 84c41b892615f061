# The targets that build what a release ships, and other builds that are not for tests.

### Releases and other builds

## build-measure: `make build` for profiling: recompiles much faster, and runs a little slower
build-measure: override RELEASE_PROFILE := $(patsubst dist,release,$(RELEASE_PROFILE))
build-measure: packages
	$(RELEASE) --config build/measure.toml

## sdk: the clients for Python and TypeScript, in dist/: a wheel and a tarball for npm
sdk: packages-sdk
	SDK_CACHE="$(CARGO_TARGET_DIR)/tools/sdk" src/sdk/build dist

## dist: packages to install without a compiler, in dist/: a .deb, a tarball, debug symbols for both, and those of `make sdk`.
## Builds twice, with a training in between. PGO_PROFILE=FILE names a published profile instead; PGO_PROFILE=none uses none
dist: RELEASE_PROFILE = dist
dist: packages packages-dist
	$(RELEASE)
	$(SLOW)
	deploy/dist/make $(MEASURED) dist
	$(MAKE) --no-print-directory sdk
	cd dist && sha256sum quorate_client-*.whl quorate-client-*.tgz >>SHA256SUMS

## doc: build the rustdoc of all crates; fails on warnings
doc: packages
	$(WITHOUT_LINTS) RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps --lib
