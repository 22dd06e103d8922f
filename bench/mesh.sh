#!/usr/bin/env bash
# Cuts each link of an emulated wide-area network in turn, and measures writes with relaying, without it, and at etcd. Needs root and TUN.
#
#   bench/mesh.sh --out results                     about 10 minutes
#   bench/mesh.sh --systems relaying --links 2
#
# Exits with 3 when a target is missed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
source bench/emulator.sh
cargo build --release -p entangle >&2
exec python3 -B bench/mesh.py "${CARGO_TARGET_DIR:-target}/release" --wan "$ENTANGLE_WAN" --etcd "$etcd" "$@"
