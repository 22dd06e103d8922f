#!/usr/bin/env bash
# The end-to-end suite of the s3s project, which drives the AWS SDK for Rust: at one node of a cluster, and with each request at the next of
# three. First: cargo build --release -p entangle. The suite is built outside the checkout, which takes minutes the first time.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source "$here/nodes.sh"

# The newest that the compiler of this workspace builds.
version=0.14.1

root=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}/rust
suite=$root/bin/s3s-e2e
if [[ "$("$suite" --version 2>/dev/null)" != "s3s-e2e $version"* ]]; then
    cargo install --debug --locked --version "$version" --root "$root" --target-dir "$root/target" s3s-e2e
    rm -rf "$root/target"
fi

# "True SUITE/FIXTURE/CASE" for each that passed, else "False ...".
cases() {
    python3 - "$1" <<'END'
import json, sys
for suite in json.load(open(sys.argv[1]))["suites"]:
    for fixture in suite["fixtures"]:
        for case in fixture["cases"]:
            print(case["passed"], "/".join([suite["name"], fixture["name"], case["name"]]))
END
}

# run_suite ENDPOINT: whether every case passed.
run_suite() {
    local passed name rc=0
    echo "-- s3s-e2e at $1"
    AWS_ENDPOINT_URL=$1 AWS_REGION=us-east-1 "$suite" --json "$work/report" >"$work/said" 2>&1 || true
    cases "$work/report" >"$work/cases"
    [[ -s "$work/cases" ]] || rc=1
    while read -r passed name; do
        if [[ $passed == True ]]; then
            echo "  ok       $name"
        else
            echo "  FAILED   $name"
            rc=1
        fi
    done <"$work/cases"
    if ((rc)); then cat "$work/said"; fi
    return $rc
}

work_with_cluster
# The role that the suite's STS test assumes.
"$cluster_binary" roles add example --allow read:s3://example --endpoint "${NODES[0]}" >/dev/null
start_spread
failed=0
for endpoint in "${NODES[0]}" "$SPREAD"; do
    run_suite "$endpoint" || failed=1
done
stop_spread
stop_cluster
exit "$failed"
