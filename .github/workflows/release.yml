# A tag vX.Y.Z runs the gate, builds and tests the packages, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/ci.yml

  packages:
    runs-on: ubuntu-24.04
    # The binary needs a C library at least as new as the builder's, so build on an old one: glibc 2.35.
    container: ubuntu:22.04
    timeout-minutes: 150
    steps:
      - name: Install the build tools
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends build-essential ca-certificates curl dpkg-dev git python3 xz-utils
          curl --proto '=https' --tlsv1.2 --silent --show-error --fail https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
          # The workspace belongs to the runner's user, and the container runs as root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: rustup component add llvm-tools
      - name: Build with profile-guided optimisation
        run: |
          binaries=$(bench/pgo.sh)
          cp "$binaries/entangle" "$RUNNER_TEMP/entangle"
      - run: cargo xtask dist --out packages --binary "$RUNNER_TEMP/entangle"
      - name: Check that the tag names the version
        run: test "$("$RUNNER_TEMP/entangle" --version)" = "entangle ${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages
          if-no-files-found: error

  install:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - run: PACKAGES="$PWD/packages" tests/packages/run.sh archive deb

  publish:
    needs: [gate, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - run: gh release create "$GITHUB_REF_NAME" packages/* --draft --verify-tag --notes "See CHANGELOG.md."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
