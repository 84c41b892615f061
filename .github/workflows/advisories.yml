# Checks the dependencies for known vulnerabilities, and fails if their database cannot be reached.
name: Advisories

on:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - uses: ./.github/actions/python
      - run: make test-deny
        env: { TEST_MAY_SKIP: none }
