# `.ci/run` tests with the profile `dev` and fixed seeds. These jobs run the README's commands as they are written, with new seeds
# and also on other machines, and check the dependencies for new advisories.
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
      image: rust:1.100-bookworm
      options: --init
    env:
      # SpiceDB's case files are not in this repository.
      TEST_MAY_SKIP: conformance
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup component add clippy rustfmt && git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - name: New seeds; to repeat the run, export these variables
        shell: bash
        run: |
          seed=$(shuf -i 1-1000000000 -n 1)
          printf '%s\n' "PROPTEST_RNG_SEED=$seed" "FIRST=$seed" | tee -a "$GITHUB_ENV" "$GITHUB_STEP_SUMMARY"
      - uses: ./.github/actions/python
      - run: make test
      # All cases and seeds, of which `.ci/run` tries only some.
      - run: make test-seeds TEST_PROFILE=dev
        if: matrix.runner == 'ubuntu-24.04'
      # `make test-seeds` keeps the seeds of these modes fixed.
      - run: make sim-liveness sim-stability sim-membership sim-keys SEEDS=40
        if: matrix.runner == 'ubuntu-24.04'

  advisories:
    uses: ./.github/workflows/advisories.yml

  # macOS is for development only: the first steps of the README.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: make run ARGS=--help
      - timeout-minutes: 10
        run: |
          make run > >(tee run.log) &
          until grep -qs '^cluster ready' run.log; do kill -0 $!; sleep 1; done
          target/quick/quorate permission check document:budget view user:ivo --key quorate-dev
          kill $!
      - run: deploy/make-certificates "$RUNNER_TEMP/certificates" node-1=127.0.0.1
      - uses: ./.github/actions/python
      - run: make docs
