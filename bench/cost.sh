#!/usr/bin/env bash
# Counts the instructions and allocations of a write at three replicas, step by step (crates/dev/sim/src/bin/cost.rs), and fails where a step
# takes 5 % more than bench/results/cost.txt says. Needs valgrind, and an idle machine for the counts of requests; instructions are
# compared only on the architecture and with the compiler that the file names. Also fails if the autopilot's request
# counters (the step `observe`) take 2 % of a write's instructions.
# It also counts an S3 PUT, an S3 GET and a native PUT in `entangle serve`, and a PUT and a GET through a gateway (suites/request_cost.py).
#
#   bench/cost.sh                       compare
#   bench/cost.sh --bless               write the file anew: its diff shows what a change costs or saves
#   bench/cost.sh --requests OLD NEW    count only the requests, in two `entangle` binaries; fails if NEW takes 2 % more instructions
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

known=bench/results/cost.txt
command -v valgrind >/dev/null || { echo "valgrind is missing: install it" >&2; exit 1; }
if [[ ${1:-} == --requests ]]; then
    old=$(NODE_BINARY="${2:?name two binaries}" bash bench/run.sh request-cost)
    new=$(NODE_BINARY="${3:?name two binaries}" bash bench/run.sh request-cost)
    paste <(echo "$old") <(echo "$new") | awk '
        { printf "%s: %d -> %d instructions (%+.2f %%), %d -> %d allocations\n", $1, $2, $5, 100 * ($5 / $2 - 1), $3, $6 }
        $5 > $2 * 1.02 { failed = 1 }
        END { exit failed }'
    exit
fi
cargo build --release -p entangle -p sim --bin cost --bin entangle >&2
program=${CARGO_TARGET_DIR:-target}/release/cost
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

value() { awk -v name="$1" '$1 == name { print $2 }' "$2"; }
{
    echo "# step, instructions, allocations: $(uname -m), $(rustc --version | cut -d' ' -f1,2)"
    for step in observe accept order apply seal; do
        valgrind -q --tool=callgrind --toggle-collect="cost::step_$step*" --callgrind-out-file="$work/counted" "$program" >"$work/said"
        writes=$(value writes "$work/said")
        echo "$step $(($(value totals: "$work/counted") / writes)) $((($(value "$step" "$work/said") + writes / 2) / writes))"
    done
    NODE_BINARY="${program%/*}/entangle" bash bench/run.sh request-cost
} >"$work/found"
cat "$work/found"
if [[ ${1:-} == --bless ]]; then cp "$work/found" "$known"; fi

awk '
    function judge(what, now, before) {
        # A count of zero means that nothing was measured, except that the observer allocates nothing.
        if ((now > 0 || ($1 == "observe" && what == "allocations")) && now <= before * 1.05) return
        print "FAIL: " $1 " takes " now " " what ", and took " before "; if that is meant: bench/cost.sh --bless"
        failed = 1
    }
    NR == FNR { line[$1] = $0; instructions[$1] = $2; allocations[$1] = $3; next }
    $1 == "#" { alike = line[$1] == $0; if (!alike) print "SKIPPED: instructions, which are known for another compiler or processor"; next }
    { if (alike) judge("instructions", $2, instructions[$1]); judge("allocations", $3, allocations[$1]) }
    $1 !~ /-(get|put)$/ { total += $2; if ($1 == "observe") observer = $2 }
    END {
        share = 100 * observer / total
        printf "the observer takes %.2f %% of the instructions of a write\n", share
        if (observer == 0 || share >= 2) { print "FAIL: that share must be above 0 and below 2 %"; failed = 1 }
        exit failed
    }
' "$known" "$work/found"
