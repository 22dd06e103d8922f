#!/usr/bin/env bash
# Bucket notifications from three members to a real NATS server and a webhook, with a member killed and the targets down.
# Usage: tests/events/run.sh [CHECK...], of "credentials" and "outage". Needs nats-server, or Debian's apt to fetch it.
# NODE_BINARY names the binary; the default is that of `cargo build --release`. OUTAGE_SECONDS defaults to 60.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
NODE_BINARY=$(realpath -m "${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}")
tools=${EVENTS_TOOLS_DIR:-$HOME/.cache/entangle-events}
export NODE_BINARY PYTHONPATH=$here/.. AWS_EC2_METADATA_DISABLED=true PATH=$PATH:$tools/nats/usr/sbin
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
mkdir -p "$tools"
cd "$tools"

if ! cmp -s "$here/requirements.txt" installed.txt; then
    python3 -m venv venv
    venv/bin/pip install --quiet --disable-pip-version-check -r "$here/requirements.txt"
    cp "$here/requirements.txt" installed.txt
fi
if ! command -v nats-server >/dev/null; then
    as_root=()
    if ((EUID != 0)); then as_root=(sudo); fi
    # Unpacked and not installed, because the package would start a service.
    apt-get download -qq nats-server || { "${as_root[@]}" apt-get update -qq && apt-get download -qq nats-server; }
    dpkg -x nats-server_*.deb nats
    rm nats-server_*.deb
fi
exec venv/bin/python -B "$here/checks.py" "$@"
