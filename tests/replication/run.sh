#!/usr/bin/env bash
# Bucket replication to a real MinIO, a real SeaweedFS and a second Entangle. Needs micromamba, openssl and Python 3.14.
# Usage: tests/replication/run.sh [CHECK...]
#
#   minio          the copies equal their sources after a load, with a key that has only the rights that the manual lists
#   seaweedfs      the same at SeaweedFS
#   entangle       the same at a second Entangle, over HTTPS
#   way_back       an application moves from MinIO to Entangle and back; no imported object is sent again
#   first_changes  a deletion that directly follows the rule is passed on
#
# NODE_BINARY names the binary; the default is that of `cargo build --release`.
# REPLICATION_CHANGES sets the random changes in each bucket (600), and REPLICATION_SEED repeats them.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
NODE_BINARY=$(realpath -m "${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}")
# The checks of imports use the same programs.
tools=${IMPORT_TOOLS_DIR:-$HOME/.cache/entangle-import}/env
if [[ ! -x $tools/bin/weed ]]; then
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge minio-server minio-client seaweedfs rclone </dev/null
fi
bash "$here/../clients/install.sh" aws-cli
export NODE_BINARY PYTHONPATH=$here/.. AWS_EC2_METADATA_DISABLED=true PATH=$tools/bin:${CLIENTS_DIR:-$HOME/.cache/entangle-clients}/bin:$PATH
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
exec python3 -B "$here/checks.py" "$@"
