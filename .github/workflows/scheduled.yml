# Searches for new failures. Each job runs a part of `.ci/long`.
name: Scheduled

on:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  RUST_BACKTRACE: 1
  RUST_TEST_THREADS: 4

jobs:
  tests:
    name: long runs (${{ matrix.part }})
    strategy:
      fail-fast: false
      matrix:
        part: [slow, servers, seeded-bugs, swarm, routes, store]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - if: matrix.part == 'servers'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/long ${{ matrix.part }}

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: cargo install --locked cargo-fuzz
      - name: Continue with the corpus of the last run
        uses: actions/cache@v4
        with:
          path: fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - run: .ci/long fuzz
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: fuzz
          path: fuzz/artifacts

  mutants:
    runs-on: ubuntu-24.04
    timeout-minutes: 270
    steps:
      - uses: actions/checkout@v5
        with:
          # The mutants are taken from the changes of the last week.
          fetch-depth: 0
      - run: cargo install --locked cargo-mutants
      - run: .ci/long mutants
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: mutants
          path: target/mutants.out

  coverage:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: rustup component add llvm-tools
      - run: cargo install --locked cargo-llvm-cov
      - run: .ci/long coverage
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: coverage
          path: target/coverage
