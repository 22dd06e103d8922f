#!/usr/bin/env bash
# Grows one node through several object counts. At each it measures CPU time per write, a restart, a repair pass, erasures and
# peak memory. It fails if memory exceeds --memory, or if a cost grows clearly faster than the objects. Linux only.
# An erasure copies the state, so leave free space for that.
#
#   bench/capacity.sh > bench/results/capacity.md
#   bench/capacity.sh --objects 20000,100000 --chunked-percent 5 --memory-mib 512 --erasures 4
#   NODE_BINARY=DIR/entangle bench/capacity.sh --folder /mnt/large
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ -z ${NODE_BINARY:-} ]]; then
    cargo build --release -p entangle >&2
    NODE_BINARY=${CARGO_TARGET_DIR:-target}/release/entangle
fi
exec python3 -B bench/capacity.py "$(dirname "$NODE_BINARY")" "$@"
