#!/usr/bin/env bash
# Measures Entangle beside Raft, etcd and Garage, and ends with the tables: some 40 minutes, after the builds.
#
#   bench/run.sh                    versus and saturation
#   bench/run.sh node ledger        others, of: node versus saturation leased wan ledger peers listings transfer; each is a script beside this one
#   BENCH_SECONDS=15 BENCH_ROUNDS=5 bench/run.sh    longer measurements, and more
#   BENCH_RESULTS=DIR bench/run.sh  keeps tables, JSON and pictures there; default: bench-results
#
# What needs more than is here (root and TUN, to emulate networks) is left out, and that is said.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

results=${BENCH_RESULTS:-bench-results}
mkdir -p "$results"
results=$(cd "$results" && pwd)
(($#)) || set -- versus saturation

measure() {
    case $1 in
    node | peers | leased | listings | transfer) bash "bench/$1.sh" ;;
    versus | wan) bash "bench/$1.sh" ${BENCH_SECONDS:+--seconds "$BENCH_SECONDS"} --out "$results" ;;
    saturation | ledger) bash "bench/$1.sh" ${BENCH_SECONDS:+--seconds "$BENCH_SECONDS"} ${BENCH_ROUNDS:+--rounds "$BENCH_ROUNDS"} --out "$results" ;;
    *) echo "no such measurement: $1; there are node, versus, saturation, leased, wan, ledger, peers, listings and transfer" >&2 && return 2 ;;
    esac
}

failed=()
for name in "$@"; do
    echo "== $name" >&2
    measure "$name" >"$results/$name.txt"
    # 3: measured, and something is over its bound, as its table says.
    case $? in 0 | 3) ;; *) failed+=("$name") ;; esac
done
for name in "$@"; do
    printf '\n## %s\n\n' "$name"
    cat "$results/$name.txt"
done
echo "kept in $results" >&2
if ((${#failed[@]})); then
    echo "NOT MEASURED, for the reasons above: ${failed[*]}" >&2
    exit 1
fi
