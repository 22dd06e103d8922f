#!/usr/bin/env bash
# Offers three emulated regions three times what their links carry, and prints pass or fail. Needs root and TUN.
#
#   bench/overload.sh                          16 KiB at 1 and 10 Mbit/s, 1 MiB at 10 and 100, for 60 s each
#   bench/overload.sh --cases 16@20 --seconds 20
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/emulator.sh
cargo build --release -p entangle >&2
exec python3 -B bench/overload.py "${CARGO_TARGET_DIR:-target}/release/entangle" "$@"
