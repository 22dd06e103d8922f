# The checks that take too long for every change.
name: Long suite

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds an earlier commit
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends valgrind
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/ledger/go/go.mod
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - run: .ci/long
        env:
          PRODUCT_SECONDS: 60 # the next job runs the full hour

  product:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: .ci/long prepare product
      - uses: actions/upload-artifact@v4
        if: ${{ failure() }}
        with:
          name: product-failures
          path: |
            ~/.cache/entangle-target/product/*/steps
            ~/.cache/entangle-target/product/*/trace
            ~/.cache/entangle-target/product/*/*/*.log

  arm:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
      - name: Allow user namespaces
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: tests/arm/run.sh

  # A job of its own, so that a new advisory and a failed test do not hide each other.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: cargo install --debug --locked --version 0.20.2 cargo-deny
      - run: cargo deny check advisories
      - run: cargo deny --manifest-path operator/Cargo.toml check advisories
        if: ${{ !cancelled() }}
