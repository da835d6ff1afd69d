# Builds and checks the packages of a tag such as v0.1.1, and attaches them to a draft of a release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    # The packages need the glibc of this system, or a later one.
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid folkmoot | sed 's/.*[#@]//')"
      - uses: azure/setup-helm@v4
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes buildah podman runc netavark aardvark-dns debootstrap dpkg-dev
          pipx install maturin
          cargo install --locked cargo-deb cargo-deny
      - run: cargo deny check
      - run: cargo xtask package
      - run: cargo xtask package --check
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package
          if-no-files-found: error

  # This job may write to the repository, so it runs no code of dependencies.
  draft:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
