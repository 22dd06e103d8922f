#!/usr/bin/env bash
# Counts the share of authorisation in the instructions of a 1 KiB GET, signed with one of 10,000 limited access keys, and fails at 3 %.
# Authorisation is the lookup of the key and the decision. The check of the signature is not part of it.
# Needs valgrind and curl 7.75. NODE_BINARY names the binary; KEYS and GETS change the counts. First:
#
#   cargo build --release -p entangle --features rustix/use-libc-auxv
#
# Without that feature, rustix reads the clock through the vDSO, which valgrind has unmapped, and the node crashes.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source tests/clients/nodes.sh
keys=${KEYS:-9999} gets=${GETS:-2000}
work=$(mktemp -d)
cluster_folder=$work
trap end_with_cluster EXIT
read -r port _ < <(cluster_ports 1)
endpoint=http://127.0.0.1:$port
export AWS_ACCESS_KEY_ID=BENCHKEY AWS_SECRET_ACCESS_KEY=bench-secret-0123456789

# serve [WRAPPER...]
serve() {
    ENTANGLE_ACCESS_KEY=$AWS_ACCESS_KEY_ID ENTANGLE_SECRET_KEY=$AWS_SECRET_ACCESS_KEY \
        "$@" "$cluster_binary" serve --data "$work/data" --s3 "127.0.0.1:$port" --admin off >"$work/n0.log" 2>&1 </dev/null &
    cluster_pids=($!)
    cluster_retry "$cluster_binary" status --endpoint "$endpoint"
}

# signed KEY ARGUMENT...
signed() {
    curl --silent --show-error --fail --fail-early --aws-sigv4 aws:amz:us-east-1:s3 --user "$1:$AWS_SECRET_ACCESS_KEY" "${@:2}" >/dev/null
}
unsigned=(--header "x-amz-content-sha256: UNSIGNED-PAYLOAD")

serve
signed BENCHKEY "${unsigned[@]}" --request PUT "$endpoint/bench"
signed BENCHKEY "${unsigned[@]}" --request PUT --data-binary "$(printf %1024s "")" "$endpoint/bench/app/object"
python3 - "$keys" "$endpoint" >"$work/keys" <<'END'
import hashlib, json, os, sys
secret = os.environ["AWS_SECRET_ACCESS_KEY"]
for number in range(1, int(sys.argv[1]) + 1):
    body = json.dumps({"access_key": f"app-{number}", "secret_key": secret, "rights": {"allow": ["read:s3://bench/app/"]}})
    print("next\n" * (number > 1) + f'fail\naws-sigv4 aws:amz:us-east-1:s3\nuser "BENCHKEY:{secret}"\ndata-binary {json.dumps(body)}')
    print(f'header "x-amz-content-sha256: {hashlib.sha256(body.encode()).hexdigest()}"\nurl {sys.argv[2]}/_entangle/v1/keys')
END
curl --silent --show-error --fail-early --config "$work/keys" >/dev/null
stop_cluster

# Without this setting, the program may restart itself outside valgrind.
MIMALLOC_ALLOW_THP=0 serve valgrind -q --tool=callgrind --instr-atstart=no --callgrind-out-file="$work/counted"
urls=()
for _ in $(seq "$gets"); do urls+=("$endpoint/bench/app/object"); done
signed app-1 "${unsigned[@]}" "${urls[0]}"
callgrind_control --instr=on "${cluster_pids[0]}" >/dev/null
signed app-1 "${unsigned[@]}" "${urls[@]}"
callgrind_control --instr=off "${cluster_pids[0]}" >/dev/null
stop_cluster

# Inclusive costs count a nested function twice, so their sum is an upper bound. The lookup of the key calls the signature check.
callgrind_annotate --inclusive=yes --threshold=100 --auto=no "$work/counted" | tr -d , | awk -v gets="$gets" '
    /PROGRAM TOTALS/ { total = $1 }
    /access::(authorize::|principal|auth::identities)/ { print; part += $1 }
    /access::auth::v4::Claimed::verify \[/ { print; part -= $1 }
    END {
        printf "%d instructions per GET, at most %d of them for authorisation: %.2f %%\n", total / gets, part / gets, 100 * part / total
        exit !(part > 0 && part < 0.03 * total)
    }'
