#!/usr/bin/env bash
# Runs real S3 clients and applications in these setups, called schemes:
#
#   http, https   one node
#   cluster       three nodes; each request goes to the next one
#   groups        the same with three groups of one node, and every bucket sharded across them
#   gateway       a gateway with HTTPS in front of three nodes, whose large bodies are in three vaults
#   nginx         deploy/nginx.conf with HTTPS, in front of a member and a gateway
#   haproxy       deploy/haproxy.cfg with HTTPS on both sides, in front of a member and a gateway
#
# First: tests/clients/install.sh, and a built binary.
#
#   run.sh [CLIENT...]   the names in `clients_for` below; without arguments, each scheme runs its usual clients
#   NODE_BINARY          the binary; default: target/release/entangle
#   CLIENT_SCHEMES       default: "http https cluster groups gateway nginx haproxy"
#   CLIENT_JOBS          clients that run at once; default: 3
#   OTHER_SERVER=URL     runs the clients against another S3 server instead (credentials from AWS_*): tests the tests
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../target}
binary=${NODE_BINARY:-$target/release/entangle}
source "$here/nodes.sh"
venv=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}
export PATH="$venv/bin:$venv/programs:$PATH"
NODE_BINARY=$(realpath -m "$binary")
export NODE_BINARY CLIENTS_DIR=$venv
named=("$@")

# The slowest come first, so that the others fill the gaps. The applications only use what the SDKs before them have shown in every
# scheme, so two schemes are enough for them.
clients_for() {
    local sdks="aws-cli s3cmd boto3 rclone mc s5cmd restic javascript minio-py" applications="thanos kopia s3fs"
    # These depend on how a response is spelled, or on the choice of protocol.
    local particular="samtools hdf5 libs3 pyarrow"
    if ((${#named[@]})); then
        echo "${named[@]}"
    else
        case $1 in
        http) echo "$sdks mountpoint $particular" ;;
        cluster) echo "terraform $sdks $applications mountpoint snapshots" ;;
        groups) echo boto3 ;;
        gateway) echo "$sdks $applications mountpoint snapshots $particular" ;;
        nginx) echo "proxied mixed-sync boto3 mc javascript minio-py $particular" ;;
        haproxy) echo "proxied mixed-sync $sdks $particular" ;;
        *) echo "$sdks $particular" ;;
        esac
    fi
}

work=$(mktemp -d)
node=
stop_node() {
    if [[ -n "$node" ]]; then
        kill -TERM "$node" 2>/dev/null || true
        wait "$node" 2>/dev/null || true
        node=
    fi
}
proxy=
stop_proxy() {
    if [[ -n "$proxy" ]]; then
        kill -TERM "$proxy" 2>/dev/null || true
        wait "$proxy" 2>/dev/null || true
        proxy=
    fi
}
trap 'stop_node; stop_proxy; stop_spread; stop_cluster || true; rm -rf "$work"' EXIT

free_ports() {
    python3 - <<'END'
import socket
held = [socket.socket() for _ in range(2)]
for one in held:
    one.bind(("127.0.0.1", 0))
print(*(one.getsockname()[1] for one in held))
END
}

make_certificates() {
    local at=$work/tls
    mkdir -p "$at"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj "/CN=Test CA" \
        -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign,cRLSign \
        -keyout "$at/ca.key" -out "$at/ca.pem" 2>/dev/null
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj "/CN=127.0.0.1" \
        -keyout "$at/node.key" -out "$at/node.csr" 2>/dev/null
    openssl x509 -req -in "$at/node.csr" -CA "$at/ca.pem" -CAkey "$at/ca.key" -CAcreateserial -days 2 -out "$at/node.pem" -extfile \
        <(printf 'subjectAltName=IP:127.0.0.1,DNS:localhost,DNS:*.s3.test\nextendedKeyUsage=serverAuth\nbasicConstraints=CA:FALSE\n') 2>/dev/null
}

start_node() {
    local scheme=$1 s3_port admin_port options=()
    read -r s3_port admin_port < <(free_ports)
    export S3_CA=
    if [[ $scheme == https ]]; then
        make_certificates
        export S3_CA=$work/tls/ca.pem
        options+=(--s3-tls-cert "$work/tls/node.pem" --s3-tls-key "$work/tls/node.key")
    fi
    log=$work/$scheme.log
    ENTANGLE_ACCESS_KEY=$AWS_ACCESS_KEY_ID ENTANGLE_SECRET_KEY=$AWS_SECRET_ACCESS_KEY "$binary" serve \
        --data "$work/$scheme-data" --s3 "127.0.0.1:$s3_port" --admin "127.0.0.1:$admin_port" "${options[@]}" \
        >"$log" 2>&1 </dev/null &
    node=$!
    for _ in $(seq 300); do
        if curl --silent --fail --output /dev/null --max-time 2 "http://127.0.0.1:$admin_port/readyz"; then
            export S3_ENDPOINT=$scheme://127.0.0.1:$s3_port S3_ADMIN_ENDPOINT=$scheme://127.0.0.1:$s3_port
            return
        fi
        kill -0 "$node" 2>/dev/null || break
        sleep 0.1
    done
    echo "the node did not become ready:" >&2
    tail -n 30 "$log" >&2
    return 1
}

run_at_cluster() {
    start_cluster "$work/cluster"
    start_spread
    export S3_ENDPOINT=$SPREAD S3_ADMIN_ENDPOINT=${NODES[0]} S3_CA=
    run_clients cluster
    stop_spread
    stop_cluster || failed+=("a node of the cluster")
}

run_at_groups() {
    start_groups "$work/groups"
    start_spread
    export S3_ENDPOINT=$SPREAD S3_ADMIN_ENDPOINT=${NODES[0]} S3_CA=
    run_clients groups
    stop_spread
    stop_cluster || failed+=("a node of the groups")
}

run_at_gateway() {
    start_cluster "$work/behind-gateway"
    add_vaults
    make_certificates
    start_gateway --direct-vaults --s3-tls-cert "$work/tls/node.pem" --s3-tls-key "$work/tls/node.key"
    # With a host name, the JavaScript SDK would address buckets as subdomains, which do not resolve.
    export S3_ENDPOINT=${GATEWAY/localhost/127.0.0.1} S3_ADMIN_ENDPOINT=${NODES[0]} S3_CA=$work/tls/ca.pem
    run_clients gateway
    stop_cluster || failed+=("a node or the gateway")
}

# start_nginx UPSTREAM UPSTREAM: runs the recipe of the manual, with only its addresses and files replaced.
start_nginx() {
    local at=$work/nginx port kind
    read -r port _ < <(free_ports)
    mkdir "$at"
    sed -e "s|10.0.0.1:9000|${1#*://}|; s|10.0.0.2:9000|${2#*://}|; s|listen 443|listen 127.0.0.1:$port|" \
        -e "s|/etc/nginx/s3|$work/tls/node|" "$here/../../deploy/nginx.conf" >"$at/recipe.conf"
    {
        echo "daemon off; master_process off; user $(id -un) $(id -gn); pid $at/pid; events {}"
        echo "http { access_log off; include $at/recipe.conf;"
        for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path $at/$kind;"; done
        echo "}"
    } >"$at/nginx.conf"
    nginx -e stderr -c "$at/nginx.conf" </dev/null &
    proxy=$!
    export S3_ENDPOINT=https://127.0.0.1:$port S3_CA=$work/tls/ca.pem S3_UPSTREAMS="$*"
    cluster_retry curl --silent --show-error --fail --cacert "$S3_CA" "$S3_ENDPOINT/minio/health/ready"
}

run_at_nginx() {
    ENTANGLE_S3_TRUSTED_PROXIES=127.0.0.1 ENTANGLE_S3_DOMAINS=s3.test ENTANGLE_S3_CORS_ORIGINS=https://app.test start_cluster "$work/behind-nginx"
    start_gateway --s3-trusted-proxy 127.0.0.1
    make_certificates
    start_nginx "${NODES[1]}" "${GATEWAY/localhost/127.0.0.1}"
    export S3_ADMIN_ENDPOINT=${NODES[0]}
    run_clients nginx
    stop_proxy
    stop_cluster || failed+=("a node or the gateway behind nginx")
}

# start_haproxy UPSTREAM UPSTREAM: runs the packaged file, with only its addresses, files and user replaced.
start_haproxy() {
    local at=$work/haproxy port
    read -r port _ < <(free_ports)
    mkdir "$at"
    cat "$work/tls/node.pem" "$work/tls/node.key" >"$at/s3.pem"
    cp "$work/tls/ca.pem" "$at/ca.crt"
    sed -e "s|10.0.0.1:9000|${1#*://}|; s|10.0.0.2:9000|${2#*://}|; /10.0.0.3:9000/d; s|bind :443|bind 127.0.0.1:$port|" \
        -e "s|/etc/haproxy|$at|; s|verifyhost s3.example.org|verifyhost localhost|; /^ *\(user\|group\) haproxy/d" \
        "$here/../../deploy/haproxy.cfg" >"$at/haproxy.cfg"
    haproxy -db -f "$at/haproxy.cfg" </dev/null &
    proxy=$!
    export S3_ENDPOINT=https://127.0.0.1:$port S3_CA=$work/tls/ca.pem S3_UPSTREAMS="$*"
    cluster_retry curl --silent --show-error --fail --cacert "$S3_CA" "$S3_ENDPOINT/minio/health/ready"
}

run_at_haproxy() {
    make_certificates
    local tls=(--s3-tls-cert "$work/tls/node.pem" --s3-tls-key "$work/tls/node.key")
    ENTANGLE_S3_TRUSTED_PROXIES=127.0.0.1 ENTANGLE_S3_DOMAINS=s3.test ENTANGLE_S3_CORS_ORIGINS=https://app.test \
        start_cluster "$work/behind-haproxy" "${tls[@]}"
    start_gateway --s3-trusted-proxy 127.0.0.1 "${tls[@]}"
    start_haproxy "${NODES[1]}" "${GATEWAY/localhost/127.0.0.1}"
    export S3_ADMIN_ENDPOINT=${NODES[0]}
    run_clients haproxy
    stop_proxy
    stop_cluster || failed+=("a node or the gateway behind HAProxy")
}

failed=()
run_client() {
    local client=$1 scheme=$2 started=$SECONDS command=(bash "$here/$1.sh")
    export S3_WORK=$work/$scheme-$client
    mkdir -p "$S3_WORK"
    if [[ $client == boto3 ]]; then command=(python -B "$here/python/main.py"); fi
    "${command[@]}" </dev/null >"$S3_WORK.log" 2>&1 && touch "$S3_WORK.passed"
    printf -- '-- %s over %s: %s s\n%s\n' "$client" "$scheme" "$((SECONDS - started))" "$(<"$S3_WORK.log")"
    rm -rf "$S3_WORK"
}

# run_clients SCHEME. Each client has buckets of its own, so several can run at once.
run_clients() {
    local client running=() pid left
    for client in $(clients_for "$1"); do
        run_client "$client" "$1" &
        running+=($!)
        # `proxied` relies on the order in which the proxy picks its upstreams, and `mixed-sync` compares times.
        while ((${#running[@]} >= ${CLIENT_JOBS:-3})) || [[ $client =~ ^(proxied|mixed-sync)$ && ${#running[@]} != 0 ]]; do
            sleep 0.1
            left=()
            for pid in "${running[@]}"; do if kill -0 "$pid" 2>/dev/null; then left+=("$pid"); fi; done
            running=("${left[@]}")
        done
    done
    for pid in "${running[@]}"; do wait "$pid" || true; done
    for client in $(clients_for "$1"); do [[ -e $work/$1-$client.passed ]] || failed+=("$client over $1"); done
}

if [[ -n "${OTHER_SERVER:-}" ]]; then
    export S3_ENDPOINT=$OTHER_SERVER S3_CA=
    run_clients other
else
    export AWS_ACCESS_KEY_ID=CLIENTTESTKEY AWS_SECRET_ACCESS_KEY=client-test-secret-0123456789
    for scheme in ${CLIENT_SCHEMES:-http https cluster groups gateway nginx haproxy}; do
        if [[ $scheme != http* ]]; then
            "run_at_$scheme"
            continue
        fi
        start_node "$scheme"
        run_clients "$scheme"
        kill -0 "$node" 2>/dev/null || { echo "the node died:" >&2; tail -n 30 "$log" >&2; failed+=("node"); }
        # On SIGTERM a node drains and exits with 0.
        kill -TERM "$node" 2>/dev/null || true
        wait "$node" || { echo "the node ended with $?:" >&2; tail -n 30 "$log" >&2; failed+=("shutdown over $scheme"); }
        node=
    done
fi

if ((${#failed[@]})); then
    printf 'failed: %s\n' "${failed[@]}" >&2
    exit 1
fi
echo "all clients passed"
