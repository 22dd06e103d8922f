#!/usr/bin/env bash
# Runs two independent ETSI GS QKD 014 clients from PyPI against `entangle kme --simulate`.
# Usage: tests/qkd/run.sh [BINARY]. Without an argument, the release binary is built.
set -euo pipefail
binary=${1:+$(realpath "$1")}
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if [[ -z $binary ]]; then
    cargo build --release -p entangle
    binary=${CARGO_TARGET_DIR:-$PWD/target}/release/entangle
fi
venv=${QKD_CLIENTS_DIR:-$HOME/.cache/entangle-qkd-clients}
[[ -x $venv/bin/python ]] || python3 -m venv "$venv"
"$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r tests/qkd/requirements.txt
PYTHONPATH=tests KME_BINARY=$binary "$venv/bin/python" -B tests/qkd/test_clients.py --verbose
