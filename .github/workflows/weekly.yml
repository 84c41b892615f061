# `.ci/run` tests with the profile `dev`. These jobs run the README's commands as they are written, also on other machines.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make-test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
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
        if: matrix.runner == 'ubuntu-24.04'

  # macOS is for development only: the first steps of the README.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: make run ARGS=--help
      - timeout-minutes: 10
        run: |
          make run > >(tee run.log) &
          until grep -qs '^cluster ready' run.log; do kill -0 $!; sleep 1; done
          target/quick/quorate permission check document:budget view user:ivo --key quorate-dev
          kill $!
      - run: deploy/make-certificates "$RUNNER_TEMP/certificates" node-1=127.0.0.1
      - run: make docs
