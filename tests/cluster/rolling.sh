#!/usr/bin/env bash
# Restarts every node of a real cluster that is in use, upgrades it from an older build and replaces it, one node after the
# other, and checks that no client noticed that asks once more at another node. If a revision or a binary is named,
# it first checks that build's verifier against new receipts (receipts.py). Needs Python 3, but not root.
#
#   tests/cluster/rolling.sh                        from the oldest build that speaks the present protocol between nodes
#   tests/cluster/rolling.sh 0.2.0 --rounds 5       from that release or revision; options: rolling --help
#   tests/cluster/rolling.sh none                   no upgrade
#   OLD_BINARY=./entangle tests/cluster/rolling.sh  from a build that is there
#   OLD_TARGET_DIR=/big/target tests/cluster/rolling.sh     where it is built; the default is a folder in the target folder
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The oldest build whose protocols and logic the present one still speaks; to be raised only when that is given up on purpose.
OLDEST=59e42b8

revision=""
if [[ $# -gt 0 && "$1" != -* ]]; then revision="$1"; shift; fi
named_build=${OLD_BINARY:-$revision}
target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
cargo build --release -p entangle -p chaos --bin entangle --bin rolling >&2

old=()
if [[ -n "${OLD_BINARY:-}" ]]; then
  old=(--old "$OLD_BINARY")
elif [[ "$revision" != none ]]; then
  revision="${revision:-$OLDEST}"
  program="$(bash tests/cluster/old-binary.sh "$revision")"
  old=(--old "$program")
fi
# Only releases must accept new receipts, and OLDEST is not a release.
if [[ -n "$named_build" && ${#old[@]} -gt 0 ]]; then
  PYTHONPATH=tests python3 -B tests/cluster/receipts.py "${old[1]}" "$target/release/entangle"
fi
"$target/release/rolling" "${old[@]}" "$@"
