#!/usr/bin/env bash
# Measures Entangle beside Raft (openraft in the same program, all else the same) and beside etcd, one after the other in one emulated
# wide-area network, all regions loaded at once; and how long writes halt when a node is killed. Without root and TUN etcd is left
# out (loopback.py); tools.sh says where it comes from.
#
#   bench/versus.sh --out results                             four networks, six systems
#   bench/versus.sh gcp3 --systems dace,etcd --loads writes,kill --seconds 10
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
etcd=none
if ((EUID == 0)); then find_etcd; fi
# For the pictures.
python=$tools/plots/bin/python
if [[ ! -x "$python" ]] && ! (python3 -m venv "$tools/plots" && "$python" -m pip install --quiet matplotlib==3.11.2) >&2; then
    rm -rf "$tools/plots"
    python=python3
    echo "there will be no pictures: matplotlib could not be installed" >&2
fi
source bench/emulator.sh
cargo build --profile dist -p entangle >&2
exec "$python" -B bench/versus.py "${CARGO_TARGET_DIR:-target}/dist" --wan "${ENTANGLE_WAN:-}" --etcd "$etcd" "$@"
