# Builds the command and the Python wheels for a version tag, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          # A Linux binary needs at least the glibc version of the system that built it.
          - { os: ubuntu-22.04, target: x86_64-unknown-linux-gnu }
          - { os: ubuntu-22.04-arm, target: aarch64-unknown-linux-gnu }
          - { os: macos-15, target: aarch64-apple-darwin }
          - { os: windows-2025, target: x86_64-pc-windows-msvc, suffix: .exe }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      NAME: rgroups-${{ github.ref_name }}-${{ matrix.target }}
      PROGRAM: target/${{ matrix.target }}/perf/rgroups${{ matrix.suffix }}
    steps:
      - uses: actions/checkout@v5
      - run: cargo build --locked --profile perf --target ${{ matrix.target }} -p rgroups-cli --features full
      - name: Check that the command runs and has the version of the tag
        run: |
          "$PROGRAM" --version | grep -Fw "${GITHUB_REF_NAME#v}"
          "$PROGRAM" up --transport tcp --for 10s
      - name: Create the archive
        run: |
          mkdir "$NAME"
          cp "$PROGRAM" README.md CHANGELOG.md LICENSE-* "$NAME"
          tar -czf "$NAME.tar.gz" "$NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: ${{ env.NAME }}.tar.gz
          if-no-files-found: error

  wheels:
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          # The wheel uses the stable ABI, so it also serves all later versions.
          python-version: "3.10"
      - uses: PyO3/maturin-action@v1
        with:
          # On Linux, it builds in a container with glibc 2.28.
          manylinux: "2_28"
          args: --release --locked --manifest-path python/Cargo.toml --out dist
      - name: Check that the wheel installs, joins and has the version of the tag
        run: |
          python -m pip install dist/*.whl
          python -c 'import rgroups; print(rgroups.__version__)' | grep -Fw "${GITHUB_REF_NAME#v}"
          python -c 'import rgroups.blocking as r; r.join("release", seeds=["127.0.0.1:7800"]).close()'
          rgroups --version
      - if: runner.os == 'Linux'
        run: WHEEL=$(echo dist/*.whl) .ci/python example
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.os }}
          path: dist/*.whl
          if-no-files-found: error

  draft:
    needs: [build, wheels]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz *.whl > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes ./*.tar.gz ./*.whl SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
