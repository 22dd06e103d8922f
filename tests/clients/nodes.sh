# Sourced: starts a cluster of three nodes on this machine, and stops it. No root, no tools.
#
#   work_with_cluster       makes the folder $work and starts a cluster there. When the script ends, the cluster is stopped; the folder is
#                           kept if something went wrong
#   start_cluster FOLDER    sets NODES (the S3 endpoints) and exports AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Further arguments are
#                           TLS flags for the second node, which then serves HTTPS
#   stop_cluster            SIGTERM; says so when a node ends with something else than 0
#   NODE_BINARY             the binary; default: target/release/entangle

cluster_binary=${NODE_BINARY:-${CARGO_TARGET_DIR:-$(dirname "${BASH_SOURCE[0]}")/../../target}/release/entangle}
cluster_pids=()

# What the machine says of other stores and proxies is not meant here.
unset AWS_CA_BUNDLE AWS_ENDPOINT_URL AWS_ENDPOINT_URL_S3 AWS_MAX_ATTEMPTS AWS_PROFILE AWS_RETRY_MODE AWS_SESSION_TOKEN
unset REQUESTS_CA_BUNDLE CURL_CA_BUNDLE http_proxy https_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY all_proxy
export AWS_EC2_METADATA_DISABLED=true

work_with_cluster() {
    work=$(mktemp -d)
    trap end_with_cluster EXIT
    start_cluster "$work"
}

end_with_cluster() {
    local code=$?
    stop_cluster || true
    if ((code)); then echo "failed ($code); logs and data are in $work" >&2; else rm -rf "$work"; fi
}

cluster_ports() {
    python3 - "$1" <<'END'
import socket, sys
held = [socket.socket(socket.AF_INET, kind) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM) for _ in range(int(sys.argv[1]))]
for one in held:
    one.bind(("127.0.0.1", 0))
print(*(one.getsockname()[1] for one in held))
END
}

start_cluster() {
    local folder=$1 ports at
    cluster_folder=$folder
    read -r -a ports < <(cluster_ports 3)
    export AWS_ACCESS_KEY_ID=CLIENTTESTKEY AWS_SECRET_ACCESS_KEY=client-test-secret-0123456789
    NODES=()
    for at in 0 1 2; do
        local data=$folder/n$at options=(--s3 "127.0.0.1:${ports[at]}" --admin off) scheme=http
        if ((at == 1 && $# > 1)); then options+=("${@:2}") scheme=https; fi
        if ((at == 0)); then
            "$cluster_binary" cluster init --data "$data" --name n0 --mesh "127.0.0.1:${ports[3]}" >/dev/null
        else
            "$cluster_binary" cluster token --data "$folder/n0" >"$folder/token-$at"
            options+=(--name "n$at" --join "@$folder/token-$at" --mesh "127.0.0.1:${ports[at + 3]}")
        fi
        ENTANGLE_ACCESS_KEY=$AWS_ACCESS_KEY_ID ENTANGLE_SECRET_KEY=$AWS_SECRET_ACCESS_KEY "$cluster_binary" serve \
            --data "$data" "${options[@]}" >"$folder/n$at.log" 2>&1 </dev/null &
        cluster_pids+=($!)
        NODES+=("$scheme://127.0.0.1:${ports[at]}")
        if ((at > 0)); then
            cluster_retry "$cluster_binary" cluster add "n$at" --endpoint "${NODES[0]}"
        else
            cluster_retry "$cluster_binary" status --endpoint "${NODES[0]}"
        fi
    done
}

# start_groups FOLDER: as start_cluster, but each node is a group, and new buckets are sharded across all three.
start_groups() {
    local folder=$1 ports at options
    cluster_folder=$folder
    read -r -a ports < <(cluster_ports 3)
    export AWS_ACCESS_KEY_ID=CLIENTTESTKEY AWS_SECRET_ACCESS_KEY=client-test-secret-0123456789
    mkdir -p "$folder"
    NODES=()
    for at in 0 1 2; do
        options=(--bootstrap)
        if ((at > 0)); then
            "$cluster_binary" group add "g$at" --members 1 --endpoint "${NODES[0]}" >"$folder/token-$at"
            options=(--join "@$folder/token-$at")
        fi
        ENTANGLE_ACCESS_KEY=$AWS_ACCESS_KEY_ID ENTANGLE_SECRET_KEY=$AWS_SECRET_ACCESS_KEY "$cluster_binary" serve \
            --data "$folder/n$at" --name "n$at" --s3 "127.0.0.1:${ports[at]}" --mesh "127.0.0.1:${ports[at + 3]}" --admin off \
            "${options[@]}" >"$folder/n$at.log" 2>&1 </dev/null &
        cluster_pids+=($!)
        NODES+=("http://127.0.0.1:${ports[at]}")
        cluster_retry curl --silent --show-error --fail "${NODES[at]}/minio/health/ready"
    done
    "$cluster_binary" location add wide --groups root,g1,g2 --shards 3 --default --endpoint "${NODES[0]}" >/dev/null
    # A group gets buckets once the root has heard that it is complete.
    cluster_retry "$cluster_binary" bucket create first --endpoint "${NODES[0]}"
}

# add_vaults: stores large bodies in three directories, with a 2+1 code.
add_vaults() {
    local name
    for name in a b c; do
        mkdir "$cluster_folder/vault-$name"
        "$cluster_binary" vault add $name "$cluster_folder/vault-$name" --region $name --endpoint "${NODES[0]}" >/dev/null
    done
    "$cluster_binary" bucket placement s3:// --vaults a,b,c --code 2+1 --endpoint "${NODES[0]}" >/dev/null
}

# start_gateway [FLAG...]: sets GATEWAY to its endpoint. stop_cluster stops it too. GATEWAY_BINARY names another build for it.
start_gateway() {
    local announced=$cluster_folder/gateway.json
    "$cluster_binary" cluster token --gateway --data "$cluster_folder/n0" >"$cluster_folder/gateway-token"
    "${GATEWAY_BINARY:-$cluster_binary}" --json gateway --join "@$cluster_folder/gateway-token" --s3 127.0.0.1:0 --admin off "$@" \
        >"$announced" 2>"$cluster_folder/gateway.log" </dev/null &
    cluster_pids+=($!)
    cluster_retry test -s "$announced"
    GATEWAY=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["endpoint"])' <"$announced")
}

# A node that has just been started takes a moment.
cluster_retry() {
    local try said
    for try in $(seq 300); do
        said=$("$@" 2>&1) && return
        sleep 0.2
    done
    echo "$said" >&2
    tail -n 5 "$cluster_folder"/n?.log >&2
    return 1
}

stop_cluster() {
    local pid rc=0
    for pid in "${cluster_pids[@]}"; do kill -TERM "$pid" 2>/dev/null || true; done
    for pid in "${cluster_pids[@]}"; do wait "$pid" || { echo "a node ended with $?" >&2; rc=1; }; done
    cluster_pids=()
    return $rc
}

# run_with_kills FILE COMMAND...: runs the command. When it writes a node's number into the file, that node is killed (-9), the file goes,
# and two seconds later the node is started again.
run_with_kills() {
    local file=$1 running
    shift
    "$@" &
    running=$!
    while kill -0 "$running" 2>/dev/null; do
        if [[ -s "$file" ]]; then kill_and_start_again "$file"; fi
        sleep 0.1
    done
    wait "$running"
}

kill_and_start_again() {
    local at arguments
    at=$(<"$1")
    mapfile -d '' -t arguments <"/proc/${cluster_pids[at]}/cmdline"
    kill -9 "${cluster_pids[at]}"
    wait "${cluster_pids[at]}" 2>/dev/null || true
    rm "$1"
    sleep 2
    "${arguments[@]}" >>"$cluster_folder/n$at.log" 2>&1 </dev/null &
    cluster_pids[at]=$!
}

# start_spread: a proxy that gives each request to the next node; sets SPREAD to its address.
start_spread() {
    coproc spread { exec python3 -B "$(dirname "${BASH_SOURCE[0]}")/python/spread.py" "${NODES[@]}"; }
    read -r SPREAD <&"${spread[0]}"
}

stop_spread() {
    if [[ -n "${spread_PID:-}" ]]; then kill "$spread_PID" 2>/dev/null || true; fi
}
