# Builds, checks and publishes the packages of a tag. docs/internals/releasing.md lists the settings that it needs.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    # Unlike the default, this sets `pipefail`.
    shell: bash

env:
  REGISTRY: ${{ vars.CONTAINER_REGISTRY }}

jobs:
  prepare:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      image: ${{ steps.name.outputs.image }}
    steps:
      - name: Name the image
        id: name
        run: |
          if [[ ! $REGISTRY =~ ^[a-z0-9.:-]+$ ]]; then
            echo "::error::the repository variable CONTAINER_REGISTRY is '$REGISTRY': set it to the host name of GitHub's container registry"
            exit 1
          fi
          echo "image=$REGISTRY/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # `cargo binstall` derives the address of the tarball from these two keys.
      - name: Compare Cargo.toml with the tag and the repository
        run: |
          for line in "version = \"${GITHUB_REF_NAME#v}\"" "repository = \"$GITHUB_SERVER_URL/$GITHUB_REPOSITORY\""; do
            if ! grep --quiet --line-regexp --fixed-strings "$line" Cargo.toml; then
              echo "::error::Cargo.toml does not describe this release: it needs the line $line"
              exit 1
            fi
          done
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny
      - run: cargo deny check

  package:
    needs: prepare
    strategy:
      matrix:
        include:
          # jemalloc does not start if memory pages are larger than its build assumes. On ARM, they can have 64 KiB.
          - { arch: x86_64, runner: ubuntu-24.04, page-bits: 12 }
          - { arch: aarch64, runner: ubuntu-24.04-arm, page-bits: 16 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    env:
      IMAGE: ${{ needs.prepare.outputs.image }}
      JEMALLOC_SYS_WITH_LG_PAGE: ${{ matrix.page-bits }}
      # A binary needs the glibc of the system that has linked it, or a later one.
      OLD_SYSTEM: almalinux:8
      GLIBC: "2.28"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: azure/setup-helm@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: ./.github/actions/java
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes buildah podman runc netavark aardvark-dns debootstrap dpkg-dev
          pipx install maturin
          cargo install --locked cargo-deb
      - name: Start the old system, with the runner's toolchain and sources
        run: |
          docker run --detach --init --name old --user "$(id -u):$(id -g)" --volume "$HOME:$HOME" --workdir "$PWD" \
            --env HOME --env "PATH=$HOME/.cargo/bin:/usr/local/bin:/usr/bin:/usr/sbin" --env JEMALLOC_SYS_WITH_LG_PAGE \
            "$OLD_SYSTEM" sleep infinity
          docker exec --user root --env HOME=/root old sh -ec '
            dnf install --assumeyes diffutils findutils gcc git-core gzip make python3.12-pip tar xz
            python3.12 -m pip install maturin uv'
      # The profile comes from running servers, so each architecture needs a runner of its own.
      - name: Compile and train on the old system
        run: |
          docker exec old cargo xtask release
          docker exec old uv run --no-project --python 3.15 cargo xtask package client
      - run: cargo xtask package --program target/profile-guided/folkmoot --image "$IMAGE" tarball deb wheel image chart maven npm
      - name: Check that the packages need no later glibc
        run: |
          set -x
          test "$(docker exec old getconf GNU_LIBC_VERSION)" = "glibc $GLIBC"
          docker exec old sh -exc '
            tar -xf target/package/folkmoot-*-linux.tar.gz -C /tmp
            /tmp/folkmoot-*-linux/bin/folkmoot --version
            uv venv --seed --python 3.15 /tmp/venv
            /tmp/venv/bin/pip install --no-index target/package/*.whl
            /tmp/venv/bin/folkmoot --version
            /tmp/venv/bin/python -c "import folkmoot._native"'
          needed=$(dpkg-deb --field target/package/*.deb Depends | grep -oP 'libc6 \(>= \K[0-9.]+')
          dpkg --compare-versions "$needed" le "$GLIBC"
      - run: cargo xtask package --check
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/package
          if-no-files-found: error

  # This job may write, so it runs only GitHub's actions and the runner's tools, and no code of dependencies.
  publish:
    needs: [prepare, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      IMAGE: ${{ needs.prepare.outputs.image }}
    steps:
      - uses: actions/download-artifact@v4
      - name: Collect the files of both architectures
        run: |
          for arch in x86_64 aarch64; do
            (cd "$arch" && sha256sum --check SHA256SUMS)
          done
          mkdir files
          mv x86_64/folkmoot* aarch64/*{-linux.tar.gz,.deb,.whl} files
          mv aarch64/folkmoot-image.tar files/folkmoot-image-aarch64.tar
          cd files
          sha256sum folkmoot* >SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: files/*
      # buildah, skopeo and the attestations read Docker's credentials.
      - name: Log in to the registry
        run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Push the image and the chart
        id: push
        run: |
          version=${GITHUB_REF_NAME#v}
          buildah manifest create folkmoot
          for archive in files/folkmoot-image*.tar; do
            buildah manifest add folkmoot "oci-archive:$PWD/$archive"
          done
          buildah manifest push --all --digestfile image.digest folkmoot "docker://$IMAGE:$version"
          helm push "files/folkmoot-$version.tgz" "oci://$IMAGE/charts"
          chart=$(skopeo inspect --raw "docker://$IMAGE/charts/folkmoot:$version" | sha256sum)
          printf 'image=%s\nchart=sha256:%s\n' "$(<image.digest)" "${chart%% *}" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ env.IMAGE }}/charts/folkmoot
          subject-digest: ${{ steps.push.outputs.chart }}
          push-to-registry: true
      - name: Publish the release
        run: |
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file - files/* <<END
          - [Changes and upgrade steps]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)
          - Image: \`$IMAGE:${GITHUB_REF_NAME#v}\`
          - Chart: \`oci://$IMAGE/charts/folkmoot:${GITHUB_REF_NAME#v}\`
          END
        env:
          GH_TOKEN: ${{ github.token }}
