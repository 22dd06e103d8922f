#!/usr/bin/env bash
# Measures every row of the README's performance table, with the README's install command and default settings.
# Needs root, TUN devices and an otherwise idle machine, and takes about eight minutes after the build.
#
#   bench/headline.sh > bench/results/headline.md
#   bench/headline.sh --rounds 1                     options: bench/headline.sh --help
#   NODE_BINARY=DIR/entangle bench/headline.sh       measures a program that is already installed
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
source bench/emulator.sh
if [[ -z ${NODE_BINARY:-} ]]; then
    cargo install --locked --path crates/entangle --root "$tools/headline" >&2
    NODE_BINARY=$tools/headline/bin/entangle
fi
exec python3 -B bench/headline.py "$(dirname "$NODE_BINARY")" "$etcd" "$@"
