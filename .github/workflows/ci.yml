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
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      # Chaos makes network namespaces and disks.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - uses: azure/setup-helm@v4
      - run: .ci/run

  doc:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: make doc
