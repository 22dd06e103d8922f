#!/usr/bin/env bash
# Measures a bucket in a one-region group against a global bucket on the emulated wide-area network, and again while that region is
# cut off. Then searches every node's directories for the bucket's keys and bodies. Needs root and TUN.
#
#   bench/residency.sh > bench/results/residency.md      about two minutes
#   NODE_BINARY=DIR/entangle bench/residency.sh --seconds 5
#
# Exits with 3 unless the local bucket writes in under a fifth of the global one's time, serves every request while the region is cut
# off, and leaves nothing on the disks of the other group.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/emulator.sh
if [[ -z ${NODE_BINARY:-} ]]; then
    cargo build --release -p entangle >&2
    NODE_BINARY=${CARGO_TARGET_DIR:-target}/release/entangle
fi
exec python3 -B bench/residency.py "$NODE_BINARY" "$@"
