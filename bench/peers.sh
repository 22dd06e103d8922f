#!/usr/bin/env bash
# Measures Entangle beside Garage (https://garagehq.deuxfleurs.fr, AGPL, a process of its own), one node and three nodes of each on this
# machine, in turn, by the same load generator, and prints a table as Markdown. Progress goes to standard error.
#
#   bench/peers.sh                          installs Garage where it is missing, then: one node and three, 3 rounds
#   bench/peers.sh --nodes 1 --rounds 5     one node only
#   bench/peers.sh --fill DIR               only writes what is listed later, into this folder; with --from DIR it is taken from there
#
# tools.sh says where Garage comes from.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_garage
command -v "$garage" >/dev/null || exit 1
cargo build --release -p entangle >&2
exec python3 -B bench/peers.py "${CARGO_TARGET_DIR:-target}/release" "$garage" "$@"
