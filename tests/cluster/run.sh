#!/usr/bin/env bash
# Faults at a real cluster of processes on this machine, and a check of all that its clients were told. No root, no tools.
#
#   tests/cluster/run.sh                          three nodes, two minutes
#   tests/cluster/run.sh --nodes 5 --seconds 600  more of it; every option: cluster --help
#   tests/cluster/run.sh --seed 7                 the faults of that seed again
#   tests/cluster/run.sh --raft                   the nodes run the other engine
#   CLUSTER_SECONDS=30 tests/cluster/run.sh       how long, where no option says it
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The nodes are of a build with test hooks (docs/internals/testing.md), which is kept apart: nobody takes it for the usual one.
release=${CARGO_TARGET_DIR:-target}/release
cargo build --release -p entangle -p chaos --bin entangle --bin cluster --features entangle/faults >&2
# Cargo hard-links an unchanged binary again, and mv refuses two names of one file.
rm -f "$release/entangle-with-faults"
mv "$release/entangle" "$release/entangle-with-faults"
given=" $* "
if [[ "$given" != *" --binary"[\ =]* ]]; then set -- --binary "$release/entangle-with-faults" "$@"; fi
if [[ "$given" != *" --seconds"[\ =]* ]]; then set -- --seconds "${CLUSTER_SECONDS:-120}" "$@"; fi
exec "$release/cluster" "$@"
