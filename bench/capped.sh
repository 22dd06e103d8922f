#!/usr/bin/env bash
# Saturates three emulated regions with writes over links of 100 Mbit/s: Entangle, Raft and etcd in turn. Needs root and TUN.
#
#   bench/capped.sh                            1 KiB and 16 KiB, 3 rounds
#   bench/capped.sh --kib 64 --mbit 50 --systems dace etcd
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
source bench/emulator.sh
cargo build --release -p entangle >&2
exec python3 -B bench/capped.py "${CARGO_TARGET_DIR:-target}/release" "$etcd" "$@"
