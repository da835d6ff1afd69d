# Runs `cargo xtask compat`, which is too slow for each pull request.
name: compat

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The suites install the packages of Debian 12 as root, among them ZooKeeper 3.8.
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to another user, and the build asks git for the commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      # For ZooKeeper 3.9.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python and the toolchain of rust-toolchain.toml
        run: |
          apt-get update
          apt-get install --yes python3-venv python3-dev
          rustup toolchain install
      - run: cargo xtask compat
      - if: failure()
        run: tail -n 200 target/compat/*.log
