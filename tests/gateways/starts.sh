#!/usr/bin/env bash
# Starts a gateway STARTS times (default 1000) in front of three nodes. NODE_BINARY names the binary.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source "$here/../clients/nodes.sh"
work_with_cluster
"$cluster_binary" cluster token --gateway --data "$work/n0" >"$work/token"
python3 -B "$here/starts.py" "$cluster_binary" "$work/token" "${STARTS:-1000}" "${NODES[@]}"
