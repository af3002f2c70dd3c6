name: Advisories

on:
  schedule:
    - cron: "17 5 * * *"
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories licenses bans sources
