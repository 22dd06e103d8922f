#!/usr/bin/env bash
# Measures how fast a new member receives the state over one long link, against a large object on the same link. Needs root and TUN.
#
#   bench/transfer.sh                          1 GB of state at a round trip of 200 ms
#   bench/transfer.sh --megabytes 200 --object-size 4096
#
# Exits with 3 if the state moves at less than half the speed of the large object.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/emulator.sh
cargo build --release -p entangle >&2
exec python3 -B bench/transfer.py "${CARGO_TARGET_DIR:-target}/release" "$@"
