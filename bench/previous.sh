#!/usr/bin/env bash
# Compares this checkout with the previous release: saturation of three local nodes, and write latency in three emulated regions.
#
#   bench/previous.sh                          both parts, 5 rounds of 5 s; the part `wan` needs root and TUN
#   bench/previous.sh --parts saturation
#   OLD_BINARY=./entangle bench/previous.sh    uses this build of the previous release
#   OLD_TARGET_DIR=DIR bench/previous.sh       builds the previous release there; default: `old` in the target directory
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

PREVIOUS=$(<tests/releases/0.2.0/commit)

source bench/tools.sh
find_etcd
source bench/emulator.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cargo build --release -p entangle >&2

build=$(realpath -m "${OLD_TARGET_DIR:-$target/old}")
# tests/cluster/rolling.sh keeps its builds under the same names.
program=${OLD_BINARY:-$build/entangle-$(git rev-parse --short=12 "$PREVIOUS^{commit}")}
if [[ -z ${OLD_BINARY:-} && ! -x $program ]]; then
    echo "building $PREVIOUS" >&2
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    git archive "$PREVIOUS" | tar -x -C "$source"
    (cd "$source" && CARGO_TARGET_DIR="$build" cargo build --release -p entangle >&2)
    cp "$build/release/entangle" "$program"
fi
program=$(realpath -e "$program")
mkdir -p "$build/previous"
ln -sf "$program" "$build/previous/entangle"
python3 -B bench/previous.py "$target/release" "$build/previous" "$etcd" "$@"
