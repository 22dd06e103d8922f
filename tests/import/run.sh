#!/usr/bin/env bash
# `entangle import` from a real MinIO and a real SeaweedFS. Needs micromamba and Python 3.14.
# Usage: tests/import/run.sh [CHECK...], or tests/import/run.sh speed for a benchmark beside rclone and mc.
# tests/import/run.sh applications [javascript|java|dvc]... runs applications of MinIO against both stores.
#
#   settings    lifecycle rules and quotas wait for the switch-over; changed settings are kept
#   identities  each key of MinIO's export may do what it could there, and no more
#   later_runs  policies and users that change after a run; MinIO's CORS and leading slashes
#   rights      IMPORT_POLICIES (300) policies, generated from IMPORT_POLICY_SEED, allow nothing that MinIO refuses
#   minio       an import under writes is killed twice; compare.py then finds no difference
#   memory      the peak memory of the import for a small and a large bucket
#   seaweedfs   the same comparison after an import from SeaweedFS
#   faults      IMPORT_SEEDS (200) small buckets change between imports through a proxy that injects faults
#   upgrade     continues an import that release 0.3.0 began; OLD_BINARY names an existing build of it
#
# NODE_BINARY names the binary; the default is that of `cargo build --release`. IMPORT_KEYS sets the keys in MinIO (2000).
# IMPORT_MINIO_DIR keeps MinIO's data there, so that only the first run fills it.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
NODE_BINARY=$(realpath -m "${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}")
tools=${IMPORT_TOOLS_DIR:-$HOME/.cache/entangle-import}/env
if [[ ! -x $tools/bin/weed ]]; then
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge minio-server minio-client seaweedfs rclone </dev/null
fi
if [[ $# == 0 || $* == *upgrade* ]]; then
    OLD_BINARY=${OLD_BINARY:-$(bash "$here/../cluster/old-binary.sh" 0.3.0)}
    export OLD_BINARY
fi
export NODE_BINARY PYTHONPATH=$here/.. AWS_EC2_METADATA_DISABLED=true PATH=$tools/bin:$PATH
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
if [[ ${1:-} == applications ]]; then exec python3 -B "$here/applications.py" "${@:2}"; fi
if [[ ${1:-} == speed ]]; then exec python3 -B "$here/speed.py"; fi
exec python3 -B "$here/checks.py" "$@"
