#!/usr/bin/env bash
# Three members over MinIO, SeaweedFS and Azurite, under the load and the linearizability checker of `cluster`.
# Usage: tests/vaults/run.sh [DIRECTORY with the binaries entangle and cluster]. Without one, release binaries are built.
# Needs micromamba and Node.js 26. VAULT_OBJECTS sets the objects per bucket; VAULT_HUGE_MIB adds one large object.
# VAULT_STEPS selects from "faults links google backups".
set -euo pipefail
binaries=${1:+$(realpath "$1")}
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if [[ -z $binaries ]]; then
    cargo build --release -p entangle -p chaos --bin entangle --bin cluster
    binaries=$(realpath "${CARGO_TARGET_DIR:-target}")/release
fi
servers=${VAULT_SERVERS_DIR:-$HOME/.cache/entangle-vault-servers}
if [[ ! -x $servers/env/bin/weed ]]; then
    micromamba create --yes --quiet --prefix "$servers/env" --channel conda-forge minio-server seaweedfs </dev/null
fi
if [[ ! -x $servers/npm/node_modules/.bin/azurite-blob ]]; then
    mkdir -p "$servers/npm"
    npm install --silent --no-audit --no-fund --prefix "$servers/npm" azurite@3.35.0 </dev/null
fi
export PATH=$servers/env/bin:$servers/npm/node_modules/.bin:$binaries:$PATH PYTHONPATH=$PWD/tests AWS_EC2_METADATA_DISABLED=true
exec cluster --binary "$binaries/entangle" --clients 1 --pause-ms "${VAULT_PAUSE_MS:-50}" --beside "$PWD/tests/vaults/test_vaults.py"
