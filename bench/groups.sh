#!/usr/bin/env bash
# One group of three against four groups of three that share a sharded bucket, with 1 KiB writes sent to all nodes alike: the CPU time
# per write of the busiest node, each node's share of the bucket, and the throughput while every node is capped in CPU.
#
#   bench/groups.sh > bench/results/groups.md      builds this checkout; three rounds, under five minutes
#   NODE_BINARY=./entangle bench/groups.sh         measures this build instead
#   bench/groups.sh --cap 0                        without the capped part, which needs root and the cgroup controller `cpu`
#
# Exits with 3 if the busiest of four groups' nodes needs more than half the CPU time per write, if a node's share is more than 15 %
# off, or if a write fails without a cap.
set -euo pipefail
root=$(dirname "${BASH_SOURCE[0]}")/..

if [[ -z ${NODE_BINARY:-} ]]; then
    cargo build --release -p entangle --manifest-path "$root/Cargo.toml" >&2
fi
exec python3 -B "$root/bench/groups.py" "${NODE_BINARY:-${CARGO_TARGET_DIR:-$root/target}/release/entangle}" "$@"
