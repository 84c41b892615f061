name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, make test-extended]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.100-bookworm
      # Chaos makes network namespaces and disks.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        # A test upgrades from the chart of an earlier commit.
        with: { persist-credentials: false, fetch-depth: 0 }
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      # Also installs micromamba, with which the tests fetch Helm, Compose, a Kubernetes API server and an S3 server.
      - uses: ./.github/actions/python
      - run: ${{ matrix.command }}
        # A hosted runner keeps no build directory.
        env: { CARGO_INCREMENTAL: "0" }

  doc:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: make doc
