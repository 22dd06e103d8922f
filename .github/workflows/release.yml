# A tag vX.Y.Z runs the gate, builds and tests the packages and the image, and attaches them to a draft release.
# x86-64 and arm64 each have their own runners, because profile-guided optimisation and packaging run the binary.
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
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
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
          name: packages-${{ runner.arch }}
          path: packages
          if-no-files-found: error

  install:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: packages-${{ runner.arch }}
          path: packages
      - run: PACKAGES="$PWD/packages" tests/packages/run.sh archive deb

  image:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: docker build --tag entangle .
      - name: Check that the image runs
        run: test "$(docker run --rm entangle --version)" = "entangle ${GITHUB_REF_NAME#v}"
      - run: docker save --output image.tar entangle
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ runner.arch }}
          path: image.tar
          if-no-files-found: error

  publish:
    needs: [gate, install, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: "{packages,image}-*"
          path: built
      - run: sudo apt-get update && sudo apt-get install --yes buildah
      - name: Collect the packages, and combine the images into one
        run: |
          mkdir packages
          cp built/packages-*/entangle* packages/
          version=${GITHUB_REF_NAME#v}
          buildah manifest create entangle
          for image in built/image-*/image.tar; do buildah manifest add entangle "docker-archive:$image"; done
          buildah manifest push --all --format oci entangle "oci-archive:packages/entangle-$version-image.tar:$version"
          cd packages
          sha256sum entangle* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" packages/* --draft --verify-tag --notes "See CHANGELOG.md."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
