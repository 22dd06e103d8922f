#!/usr/bin/env bash
# The write throughput of three local nodes with and without QKD keys on their links, in alternating runs.
#
#   bench/qkd.sh [--rounds 5] [--seconds 4] [--clients 256]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo build --profile dist -p entangle >&2
exec python3 -B bench/qkd.py "${CARGO_TARGET_DIR:-target}/dist" "$@"
