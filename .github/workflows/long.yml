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
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends valgrind
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - run: .ci/long
