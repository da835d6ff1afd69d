# Runs `cargo xtask evidence` in several jobs, because a hosted job ends after six hours.
name: evidence

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    strategy:
      fail-fast: false
      matrix:
        include:
          - checks: tools deny api fuzz remedies worlds ci long
          - checks: schemathesis conformance wrong-clients upgrade
          - checks: build typescript dashboard compat answers networks
          - checks: compare
          - checks: release package kubernetes
          - checks: headlines alerts chaos
          - checks: storm disks
          - checks: endurance
          - checks: soak
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The checks use the packages of Debian 12 as root, and create namespaces. Their own containers need
    # directories outside this one's overlay.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
      volumes:
        - /var/tmp
        - /var/lib/containers
        - /sys/kernel/tracing:/sys/kernel/tracing
    steps:
      - name: Refuse another try, which would replace a failure
        run: test "$GITHUB_RUN_ATTEMPT" = 1
      - uses: actions/checkout@v4
        with:
          # Some checks need the commit of the last release.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to another user, and the build asks git for the commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: ./.github/actions/python
      - uses: ./.github/actions/java
      - name: Install the tools that .ci/run does not install
        timeout-minutes: 15
        run: |
          apt-get update
          apt-get install --yes zookeeper etcd-server linux-perf \
            protobuf-compiler libprotobuf-dev
          rustup toolchain install
          micromamba create --yes --prefix /opt/deny --channel conda-forge cargo-deny
          echo /opt/deny/bin >>"$GITHUB_PATH"
      - name: Install the tools for the packages and for Kubernetes
        if: contains(matrix.checks, 'package')
        timeout-minutes: 15
        run: |
          apt-get install --yes sudo buildah podman runc netavark aardvark-dns debootstrap dpkg-dev containerd \
            containernetworking-plugins busybox-static iptables
          micromamba create --yes --prefix /opt/packages --channel conda-forge maturin docker-compose \
            kubernetes-server kubernetes-client etcd coredns
          echo /opt/packages/bin >>"$GITHUB_PATH"
          cargo install --locked cargo-deb
      # This limit leaves time to keep the results.
      - run: cargo xtask evidence ${{ matrix.checks }}
        timeout-minutes: 320
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: part-${{ strategy.job-index }}
          path: |
            target/evidence/*/*.*
            target/evidence/*/fuzz-*
            target/evidence/*/endurance/*.*
            target/compat/*.log

  table:
    needs: run
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          path: target/parts
      # Naming the shell turns on `pipefail`.
      - shell: bash
        run: |
          for part in target/parts/*; do cp -r "$part/evidence" target; done
          cargo xtask evidence --table | tee "target/evidence/$GITHUB_SHA/table.md" "$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: evidence
          overwrite: true
          path: target/evidence
