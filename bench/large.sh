#!/usr/bin/env bash
# Measures PUT and GET of large objects beside MinIO in the same layout, with the servers' CPU time per GB.
#
#   bench/large.sh                                                every layout, scheme and size; 3 rounds
#   bench/large.sh --layouts disk --schemes http --sizes 8MiB --rounds 7
#   bench/large.sh --memory                                       peak memory by number of disks and object size
#
# Layouts: `disk` is one node with one disk, `disks` one node with four and a 2+2 code, `nodes` four nodes with a 2+2 code.
# The disks are directories under --folder. Needs openssl. Installs MinIO from conda-forge with micromamba if it is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_minio
cargo build --release -p entangle -p chaos --bin entangle --bin hashes >&2
exec python3 -B bench/large.py "${CARGO_TARGET_DIR:-target}/release" "$minio" "$@"
