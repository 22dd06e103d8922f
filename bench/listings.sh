#!/usr/bin/env bash
# Measures listings on an emulated wide-area network: without writes, while all regions write another prefix, and while they write
# the listed prefix. Also shows what each does to the writers. Without root and TUN, packets are delayed on loopback.
#
#   bench/listings.sh                          three regions, about two minutes
#   bench/listings.sh aws5 --write-rate 50
#
# Exits with 3 if another prefix takes more than 1.2 times a quiet listing, or the written prefix more than 3 times.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/emulator.sh
cargo build --release -p entangle >&2
exec python3 -B bench/listings.py "${CARGO_TARGET_DIR:-target}/release" "$@"
