#!/usr/bin/env bash
# Records real applications into recorded/, for six minutes: all of them, or those that are named.
# Needs `tests/clients/install.sh restic rclone s5cmd tables`. NODE_BINARY names the `entangle` binary.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
clients=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}
PATH=$clients/programs:$PATH PYTHONPATH=$here/../tests exec "$clients/tables/bin/python" -B "$here/record.py" "$@"
