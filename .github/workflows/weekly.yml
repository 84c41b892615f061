# `.ci/run` tests with the profile `dev`. This job runs the README's command as it is written, with the profile that a newcomer gets.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make-test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - run: make test
      # All cases and seeds, of which `.ci/run` tries only some.
      - run: make test-seeds TEST_PROFILE=dev
