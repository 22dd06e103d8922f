#!/usr/bin/env bash
# The operator against a real Kubernetes control plane, with pods that run as processes (kubelet.py).
# usage: ENTANGLE=PATH OPERATOR=PATH tests/kubernetes/run.sh [SCENARIO...]
#
# Needs root for namespaces and mounts, and micromamba, iproute2, openssl and Python 3. Everything runs in namespaces
# of its own, without a route to any other host, and ends with this script. WORK_DIR keeps the logs and the plot.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
tools=${TOOLS_DIR:-$HOME/.cache/entangle-tools}/kubernetes
export AWS_EC2_METADATA_DISABLED=true PYTHONDONTWRITEBYTECODE=1

if [[ $$ != 1 ]]; then
    [[ $EUID == 0 ]] || { echo "run this as root: it creates network and mount namespaces" >&2; exit 2; }
    [[ -x $tools/bin/helm ]] || micromamba create --yes --quiet --prefix "$tools" --channel conda-forge \
        kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm etcd
    if ! "$tools/venv/bin/python" -c 'import boto3' 2>/dev/null; then
        python3 -m venv "$tools/venv"
        "$tools/venv/bin/python" -m pip install --quiet --disable-pip-version-check boto3
    fi
    ENTANGLE=$(realpath "$ENTANGLE") OPERATOR=$(realpath "$OPERATOR") WORK_DIR=$(realpath "${WORK_DIR:-$(mktemp -d)}")
    export ENTANGLE OPERATOR WORK_DIR
    exec unshare --net --mount --pid --fork --mount-proc --kill-child bash "$0" "$@"
fi

unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
mkdir -p "$WORK_DIR/image"
cd "$WORK_DIR"
echo "logs are in $WORK_DIR"
cp "$ENTANGLE" image/entangle
cp "$OPERATOR" image/entangle-operator
export PATH=$WORK_DIR/image:$tools/bin:$PATH KUBECONFIG=$WORK_DIR/kubeconfig HOME=$WORK_DIR

node=10.244.0.1
mount -t tmpfs tmpfs /run
echo "127.0.0.1 localhost" >hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip link add pods type bridge
ip address add $node/16 dev pods
ip link set pods up
ip route add local 10.96.0.0/24 dev lo

certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.crt" -subj "/CN=$1" "${@:2}" 2>>openssl.log
}
leaf=(-addext basicConstraints=CA:false)
certificate ca
certificate server -CA ca.crt -CAkey ca.key "${leaf[@]}" -addext "subjectAltName=IP:$node,DNS:resource-metrics.kube-system.svc"
certificate solo -CA ca.crt -CAkey ca.key "${leaf[@]}" -addext "subjectAltName=DNS:solo.default.svc,DNS:*.solo-members.default.svc"
certificate proxy-ca
certificate front-proxy -CA proxy-ca.crt -CAkey proxy-ca.key "${leaf[@]}"
certificate impostor -CA proxy-ca.crt -CAkey proxy-ca.key "${leaf[@]}"
openssl genrsa -out accounts.key 2048 2>>openssl.log
echo "test-token,admin,1,system:masters" >tokens.csv
cat >audit.yaml <<END
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - { level: Metadata, verbs: [create, update, patch, delete], userGroups: ["system:serviceaccounts:entangle"] }
END
{
    kubectl config set-cluster test --server=https://$node:6443 --certificate-authority=ca.crt
    kubectl config set-credentials test --token=test-token
    kubectl config set-context test --cluster=test --user=test
    kubectl config use-context test
} >/dev/null

etcd --data-dir=/run/etcd --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379 2>etcd.log &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=$node --advertise-address=$node \
    --service-cluster-ip-range=10.96.0.0/24 --tls-cert-file=server.crt --tls-private-key-file=server.key \
    --token-auth-file=tokens.csv --authorization-mode=RBAC --disable-admission-plugins=TaintNodesByCondition \
    --service-account-issuer=https://$node:6443 --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
    --requestheader-client-ca-file=proxy-ca.crt --requestheader-allowed-names=front-proxy --requestheader-username-headers=X-Remote-User \
    --proxy-client-cert-file=front-proxy.crt --proxy-client-key-file=front-proxy.key \
    --audit-policy-file=audit.yaml --audit-log-path=audit.log 2>apiserver.log &
until kubectl get --raw /readyz &>/dev/null; do
    if ! kill -0 $! || ((SECONDS > 300)); then tail -n 5 apiserver.log >&2; exit 1; fi
    sleep 2
done
common=(--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false)
controllers=deployment,replicaset,horizontalpodautoscaling,garbagecollector,serviceaccount,root-ca-cert-publisher,disruption
controllers+=,persistentvolume-binder,pvc-protection,pv-protection,endpoint,endpointslice,cronjob,job
kube-controller-manager "${common[@]}" --controllers=$controllers --root-ca-file=ca.crt --flex-volume-plugin-dir=flex \
    --horizontal-pod-autoscaler-sync-period=3s --horizontal-pod-autoscaler-cpu-initialization-period=5s \
    --horizontal-pod-autoscaler-initial-readiness-delay=1s 2>controller-manager.log &
kube-scheduler "${common[@]}" 2>scheduler.log &
"$tools/venv/bin/python" "$here/kubelet.py" 2>kubelet.log &
"$tools/venv/bin/python" "$here/scenarios.py" "$here/../../deploy/helm/entangle" "$@"
