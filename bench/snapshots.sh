#!/usr/bin/env bash
# Measures bucket snapshots at one node: snapshot, fork and rollback on an empty bucket and on a large one, reads and listings of a
# snapshot against the live bucket, and sealing.
#
#   bench/snapshots.sh > bench/results/snapshots.md      a million objects
#   NODE_BINARY=DIR/entangle bench/snapshots.sh --objects 10000 --seconds 1
#
# Exits with 3 if a snapshot, fork or rollback of the large bucket takes more than twice its time on the empty one, plus 100 ms.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ -z ${NODE_BINARY:-} ]]; then
    cargo build --release -p entangle >&2
    NODE_BINARY=${CARGO_TARGET_DIR:-target}/release/entangle
fi
exec python3 -B bench/snapshots.py "$NODE_BINARY" "$@"
