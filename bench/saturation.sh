#!/usr/bin/env bash
# Three nodes on this machine, as much load as they take: Entangle with both engines, etcd and Garage in turn; also with slow flushes.
# Prints rates, and the processor time of a write, as Markdown. tools.sh says where the others come from.
#
#   bench/saturation.sh                                        all of them, 3 rounds: some six minutes
#   bench/saturation.sh --systems dace --flush-ms 0 --rounds 1 --perf perf.data    with a profile of the native writes
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source bench/tools.sh
find_etcd
garage=none
if [[ "$*" != *--systems* || "$*" == *garage* ]]; then find_garage; fi
cargo build --profile dist -p entangle >&2
exec python3 -B bench/saturation.py "${CARGO_TARGET_DIR:-target}/dist" "$garage" "$etcd" "$@"
