#!/usr/bin/env bash
# Seals a node with each kind of key service. Usage: NODE_BINARY=... tests/kms/run.sh. Needs micromamba and systemd-creds.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

servers=${KMS_SERVERS_DIR:-$HOME/.cache/entangle-kms-servers}
export PATH=$servers/python/bin:$servers/env/bin:$PATH PYTHONPATH=$PWD/tests AWS_EC2_METADATA_DISABLED=true
if [[ ! -x $servers/python/bin/moto_server ]]; then
    python3 -m venv "$servers/python"
    "$servers/python/bin/pip" install --quiet 'moto[server]==5.2.7'
fi
if ! command -v vault >/dev/null; then
    micromamba create --yes --quiet --prefix "$servers/env" --channel conda-forge vault=2.0.1 </dev/null
fi
exec "$servers/python/bin/python" -B tests/kms/test_services.py "$@"
