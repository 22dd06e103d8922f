#!/usr/bin/env bash
# Records the loads in recorded/: restic, rclone and delta-rs at the three nodes of a local cluster, for six minutes.
# Needs `tests/clients/install.sh restic rclone tables`. NODE_BINARY names the binary, and PYTHON a Python with deltalake.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
clients=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}
source "$here/../tests/clients/nodes.sh"

entangle=$cluster_binary
with_access_log() {
    if [[ $1 == serve ]]; then exec "$entangle" "$@" --s3-access-log "$3.access"; fi
    "$entangle" "$@"
}
cluster_binary=with_access_log
work_with_cluster
PATH=$clients/programs:$PATH "${PYTHON:-$clients/tables/bin/python}" -B "$here/record.py" "$work" "$here/recorded" "${NODES[@]}"
