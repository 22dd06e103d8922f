#!/usr/bin/env bash
# Measures the autopilot on an emulated wide-area network, against no autopilot, Raft and etcd. Needs root and TUN.
#
#   bench/autopilot.sh --out results                                  about 10 minutes
#   bench/autopilot.sh --phase 20 --systems autopilot,off --loads sun
#   bench/autopilot.sh --set aws5 --systems autopilot,raft --loads hot    contended keys; the systems take turns
#
# Ends with 3 when a target is missed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
python=$tools/plots/bin/python
if [[ ! -x "$python" ]] && ! (python3 -m venv "$tools/plots" && "$python" -m pip install --quiet matplotlib==3.11.2) >&2; then
    rm -rf "$tools/plots"
    python=python3
fi
source bench/emulator.sh
cargo build --release -p entangle >&2
exec "$python" -B bench/autopilot.py "${CARGO_TARGET_DIR:-target}/release" --wan "$ENTANGLE_WAN" --etcd "$etcd" "$@"
