name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  RUST_BACKTRACE: 1
  RUST_TEST_THREADS: 4

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: Swatinem/rust-cache@v2
      - run: cargo fmt --all --check
      - run: .ci/lint
      - run: RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --features full --no-deps
      - run: .ci/api
      - run: sh .ci/purity
      - name: Check the minimum Rust version
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --locked -p rgroups-cli --features standard

  test:
    name: test (${{ matrix.name }})
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Linux
            os: ubuntu-24.04
          - name: Linux, aarch64
            os: ubuntu-24.04-arm
          - name: Linux, portable I/O
            os: ubuntu-24.04
            rustflags: --cfg rgroups_portable
          - name: macOS
            os: macos-15
          - name: Windows
            os: windows-2025
            # The tests of the commands use `sh` and Unix signals.
            select: --exclude rgroups-cli --exclude rgroups-dev --exclude rgroups-system-tests
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      RUSTFLAGS: ${{ matrix.rustflags }}
      # macOS denies access to the local network without a user's consent, except to root.
      CARGO_TARGET_AARCH64_APPLE_DARWIN_RUNNER: sudo -E
    steps:
      - uses: actions/checkout@v5
      - uses: Swatinem/rust-cache@v2
      - run: cargo check --locked --workspace --all-targets --features full
      - run: cargo run --locked -p rgroups-cli --no-default-features -- up --for 10s
      - run: cargo test --locked --no-fail-fast --workspace ${{ matrix.select }}

  swarms:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --profile test -p rgroups-dev
      - run: sh .ci/swarms target/debug/rgroups-dev
      - name: Check that the swarm finds injected bugs
        run: cargo test --locked -p rgroups-sim --features mutants --test mutants

  java:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      JGROUPS: 5.5.6.Final
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - uses: Swatinem/rust-cache@v2
      - name: Download the released JGroups jar
        run: mvn -B dependency:copy -Dartifact="org.jgroups:jgroups:$JGROUPS" -DoutputDirectory="$RUNNER_TEMP"
      - run: RGROUPS_JGROUPS_CP="$RUNNER_TEMP/jgroups-$JGROUPS.jar" RUST_TEST_THREADS=2 .ci/needs JGroups
