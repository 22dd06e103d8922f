#!/usr/bin/env bash
# Measures large objects. Ends with 3 when a figure misses its target.
#
#   bench/vaults.sh              all three
#   bench/vaults.sh latency      a 200 kB PUT against a small one, in three emulated regions; target: at most 2.2 times
#   bench/vaults.sh upload       one upload over links of 1 Gbit/s with a round trip of 150 ms; target: 90 % of the link
#   bench/vaults.sh minio        8 MiB PUT and GET through a node to a MinIO vault, against MinIO itself; target: 70 %
#
# The first two need root and TUN, the third micromamba. ENTANGLE_BINARIES names a directory with a built entangle.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/emulator.sh
servers=${VAULT_SERVERS_DIR:-$HOME/.cache/entangle-vault-servers}
if [[ ($# == 0 || $* == *minio*) && ! -x $servers/env/bin/minio ]]; then
    micromamba create --yes --quiet --prefix "$servers/env" --channel conda-forge minio-server seaweedfs </dev/null >&2
fi
if [[ -z ${ENTANGLE_BINARIES:-} ]]; then cargo build --release -p entangle >&2; fi
export PATH=$servers/env/bin:$PATH AWS_EC2_METADATA_DISABLED=true
exec python3 -B bench/vaults.py "${ENTANGLE_BINARIES:-${CARGO_TARGET_DIR:-target}/release}" "$@"
