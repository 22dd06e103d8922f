#!/usr/bin/env bash
# Measures the CPU share of an idle member of five, at Entangle with default settings and at etcd.
#
#   bench/idle.sh                              3 rounds of 20 s
#   bench/idle.sh --members 3 --seconds 60
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
cargo build --release -p entangle >&2
exec python3 -B bench/idle.py "${CARGO_TARGET_DIR:-target}/release" "$etcd" "$@"
