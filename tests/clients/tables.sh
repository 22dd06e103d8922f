#!/usr/bin/env bash
# Table formats and what they stand on, against three nodes at once: s3fs, obstore, DuckDB, delta-rs, pyiceberg, SlateDB. First:
# tests/clients/install.sh, and a built binary.
#
#   tables.sh [NAME...]     checks whose names contain one of these; all of them without arguments
#   NODE_BINARY             the binary; default: target/release/entangle
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source "$here/nodes.sh"

work_with_cluster
export S3_NODES="${NODES[*]}" S3_KILL=$work/kill NODE_BINARY=$cluster_binary
run_with_kills "$S3_KILL" "${CLIENTS_DIR:-$HOME/.cache/entangle-clients}/tables/bin/python" -B "$here/tables/main.py" "$@"
stop_cluster
