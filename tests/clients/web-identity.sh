#!/usr/bin/env bash
# boto3 without an access key: it exchanges the token of a Kubernetes service account for a session, configured only by environment
# variables, as in a pod. The issuer is a real kube-apiserver on loopback, and the store is a cluster of three nodes.
# First: cargo build --release -p entangle; install.sh boto3 kubernetes.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source "$here/nodes.sh"
clients=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}

issuer_pids=()
# The API server first: it does not end without etcd.
stop_issuer() {
    local pid
    for pid in "${issuer_pids[@]}"; do
        kill -9 "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
}

end() {
    local code=$?
    stop_issuer
    (exit "$code") && end_with_cluster || end_with_cluster
}

make_certificates() {
    local key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1)
    openssl req -x509 "${key[@]}" -subj /CN=issuer-ca -keyout "$work/ca.key" -out "$work/ca.crt"
    openssl req -x509 "${key[@]}" -subj /CN=issuer -CA "$work/ca.crt" -CAkey "$work/ca.key" -keyout "$work/tls.key" -out "$work/tls.crt" \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE
    openssl genrsa -out "$work/accounts.key" 2048
}

# kubernetes PATH [JSON]: a GET, or a POST of the document.
kubernetes() {
    curl --silent --show-error --fail --cacert "$work/ca.crt" --header "Authorization: Bearer test-admin" \
        --header "Content-Type: application/json" ${2:+--data "$2"} "$issuer$1"
}

start_issuer() {
    local ports
    read -r -a ports < <(cluster_ports 3)
    local etcd=http://127.0.0.1:${ports[1]} peer=http://127.0.0.1:${ports[2]}
    issuer=https://127.0.0.1:${ports[0]}
    make_certificates 2>"$work/openssl.log"
    echo test-admin,admin,1,system:masters >"$work/users.csv"
    "$clients/programs/etcd" --data-dir "$work/etcd" --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" >"$work/etcd.log" 2>&1 &
    issuer_pids=($!)
    "$clients/programs/kube-apiserver" --etcd-servers "$etcd" --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
        --secure-port "${ports[0]}" --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
        --tls-cert-file "$work/tls.crt" --tls-private-key-file "$work/tls.key" --token-auth-file "$work/users.csv" \
        --authorization-mode RBAC --service-account-issuer "$issuer" --service-account-jwks-uri "$issuer/openid/v1/jwks" \
        --service-account-key-file "$work/accounts.key" --service-account-signing-key-file "$work/accounts.key" >"$work/apiserver.log" 2>&1 &
    issuer_pids=($! "${issuer_pids[@]}")
    cluster_retry kubernetes /readyz
    cluster_retry kubernetes /apis/rbac.authorization.k8s.io/v1/clusterrolebindings '{
        "metadata": {"name": "public-discovery"},
        "roleRef": {"kind": "ClusterRole", "name": "system:service-account-issuer-discovery"},
        "subjects": [{"kind": "Group", "name": "system:unauthenticated"}]}'
}

# write_token ACCOUNT AUDIENCE: writes the token to the file ACCOUNT.AUDIENCE.
write_token() {
    kubernetes "/api/v1/namespaces/default/serviceaccounts/$1/token" "{\"spec\": {\"audiences\": [\"$2\"]}}" |
        python3 -c 'import json, sys; print(json.load(sys.stdin)["status"]["token"], end="")' >"$work/$1.$2"
}

# as_pod TOKEN CHECK: runs a check of web_identity.py with nothing but what a pod has.
as_pod() {
    env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null \
        AWS_DEFAULT_REGION=us-east-1 AWS_ENDPOINT_URL_STS="${NODES[1]}" AWS_ROLE_ARN=arn:aws:iam:::role/uploader \
        AWS_WEB_IDENTITY_TOKEN_FILE="$work/$1" "$clients/bin/python" -B "$here/web_identity.py" "$2" "${NODES[@]}"
    echo "  ok  $2 with $1"
}

work_with_cluster
trap end EXIT
start_issuer
for account in uploader stranger; do
    cluster_retry kubernetes /api/v1/namespaces/default/serviceaccounts "{\"metadata\": {\"name\": \"$account\"}}"
    write_token "$account" entangle
done
write_token uploader elsewhere

"$clients/bin/python" -B "$here/web_identity.py" prepare "${NODES[@]}"
"$cluster_binary" roles add uploader --allow write:s3://photos/uploads/ --issuer "$issuer" --issuer-ca "$work/ca.crt" \
    --audience entangle --subject system:serviceaccount:default:uploader --endpoint "${NODES[0]}"
as_pod uploader.entangle confined
as_pod stranger.entangle refused
as_pod uploader.elsewhere refused
"$cluster_binary" ledger log --bucket photos --endpoint "${NODES[0]}" | tee "$work/log"
grep -q system:serviceaccount:default:uploader "$work/log"
"$cluster_binary" roles remove uploader --endpoint "${NODES[1]}"
as_pod uploader.entangle refused
stop_cluster
