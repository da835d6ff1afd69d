# Runs the jobs of `.ci/run` in parallel, and `cargo xtask api`. Runs on main fill the caches for the pull
# requests.
name: ci

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    strategy:
      fail-fast: false
      matrix:
        job: [tests, checks, long, worlds]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # `.ci/run` installs Debian's packages as root, and its chaos test creates network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to another user, and the build asks git for the commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version-file: client/go/go.mod
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: ./.github/actions/python
      - uses: ./.github/actions/java
      - uses: azure/setup-helm@v4
      - run: rustup toolchain install
      # Keeps the compiled dependencies and the programs of `cargo install`.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.job }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo install --locked cargo-nextest --version 0.9.143
        if: matrix.job != 'checks'
      - run: cargo install --locked mdbook --version 0.5.2
        if: matrix.job == 'checks'
      - run: bash .ci/run ${{ matrix.job }}

  api:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          # The comparison needs the commit of the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install
      - uses: actions/cache@v4
        with:
          path: target/cargo-semver-checks
          key: semver-checks-${{ hashFiles('xtask/src/api.rs') }}
      - run: cargo xtask api
