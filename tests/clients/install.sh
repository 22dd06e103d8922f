#!/usr/bin/env bash
# Installs the S3 clients that run.sh and tables.sh drive, outside the checkout:
#
#   virtual environments   boto3, aws-cli, s3cmd (requirements.txt); minio-py, mountpoint (sdks/); tables (tables/); model (model/)
#   conda-forge            mc, s5cmd, restic, s3fs, nginx, pyarrow, terraform (OpenTofu and the AWS provider), kubernetes; needs micromamba
#   built from source      kopia, thanos; needs Go
#   npm                    javascript; needs Node.js 26
#   the system's packages  rclone, haproxy, samtools, hdf5, libs3
#
#   install.sh [CLIENT...]    all of them without arguments
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
venv=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}
clients=("$@")
if ((!$#)); then
    clients=(boto3 aws-cli s3cmd rclone mc s5cmd restic javascript minio-py mountpoint kopia thanos s3fs nginx haproxy samtools hdf5 libs3 pyarrow model terraform tables kubernetes)
fi

# install_python FOLDER REQUIREMENTS [PACKAGE]. The stamp is what was installed: the same requirements and the same Python need no second one.
install_python() {
    local wanted requested=(-r "$2") installed=$1/installed-${3:-all}
    wanted="$(python3 --version) $(sha256sum "$2" | cut -d' ' -f1)"
    if [[ "$(cat "$1/stamp" 2>/dev/null)" != "$wanted" ]]; then
        rm -rf "$1"/{bin,include,lib,lib64,pyvenv.cfg,stamp,installed-*}
        mkdir -p "$(dirname "$1")"
        python3 -m venv "$1"
        echo "$wanted" >"$1/stamp"
    fi
    if [[ -e "$installed" ]]; then return; fi
    if (($# > 2)); then requested=("$(grep "^$3" "$2")"); fi
    "$1/bin/python" -m pip install --quiet --disable-pip-version-check "${requested[@]}"
    touch "$installed"
}

install_package() {
    local run=()
    [[ $(id -u) == 0 ]] || run=(sudo -n)
    command -v apt-get >/dev/null || return 1
    "${run[@]}" apt-get update -qq </dev/null >/dev/null
    DEBIAN_FRONTEND=noninteractive "${run[@]}" apt-get install -y -qq --no-install-recommends "$@" </dev/null >/dev/null
}

require() {
    command -v "$1" >/dev/null || { echo "$2 needs $1; install it and run this script again" >&2; exit 1; }
}

# install_conda PROGRAM PACKAGE=VERSION
install_conda() {
    local prefix=$venv/conda/${2/=/-}
    if [[ ! -x "$prefix/bin/$1" ]]; then
        require micromamba "$1"
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "$2" </dev/null >/dev/null
    fi
    mkdir -p "$venv/programs"
    ln -sf "$prefix/bin/$1" "$venv/programs/$1"
    echo "${2/=/ }"
}

# install_go PROGRAM MODULE@VERSION PACKAGE TAGS. `go install` refuses a module with replace directives, so this builds in its directory.
# The build is not optimized, which saves time.
install_go() {
    local built=$venv/go/$1-${2##*@} source
    if [[ ! -x "$built" ]]; then
        require go "$1"
        source=$(go mod download -json "$2" | python3 -c 'import json, sys; print(json.load(sys.stdin)["Dir"])')
        CGO_ENABLED=0 go build -C "$source" -tags "$4" -gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w' -o "$built" "$3"
    fi
    mkdir -p "$venv/programs"
    ln -sf "$built" "$venv/programs/$1"
    echo "$1 ${2##*@}"
}

install_terraform() {
    local provider=$venv/conda/terraform-provider-aws-6.46.0
    install_conda tofu opentofu=1.11.5
    if [[ ! -d "$provider/plugins" ]]; then
        micromamba create --yes --quiet --prefix "$provider" --channel conda-forge terraform-provider-aws=6.46.0 </dev/null >/dev/null
    fi
    ln -sfn "$provider/plugins" "$venv/programs/terraform-plugins"
}

# The wheels on PyPI have another release of the AWS SDK.
install_pyarrow() {
    local prefix=$venv/conda/pyarrow-19.0.1
    if [[ ! -x "$prefix/bin/python" ]]; then
        require micromamba pyarrow
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge pyarrow-core=19.0.1 aws-sdk-cpp=1.11.489 </dev/null >/dev/null
    fi
    echo "pyarrow 19.0.1"
}

install_javascript() {
    local prefix=$venv/javascript
    require npm "the JavaScript SDK"
    if ! cmp --silent "$here/javascript/package.json" "$prefix/stamp"; then
        mkdir -p "$prefix"
        cp "$here/javascript/package.json" "$prefix"
        npm install --prefix "$prefix" --silent --no-audit --no-fund --ignore-scripts </dev/null
        cp "$prefix/package.json" "$prefix/stamp"
    fi
    node --print "'@aws-sdk/client-s3 ' + require('$prefix/node_modules/@aws-sdk/client-s3/package.json').version"
}

versions() {
    "$1/bin/python" -m pip list --disable-pip-version-check 2>/dev/null |
        awk -v named="^($2)\$" '$1 ~ named {printf "%s%s %s", sep, $1, $2; sep=", "} END {print ""}'
}

command -v openssl >/dev/null || install_package openssl
for client in "${clients[@]}"; do
    case $client in
    boto3 | aws-cli | s3cmd)
        install_python "$venv" "$here/requirements.txt" "${client/-/}"
        versions "$venv" "${client/-/}"
        ;;
    mc) install_conda mc minio-client=2025.08.13.08.35.41 ;;
    s5cmd) install_conda s5cmd s5cmd=2.3.0 ;;
    restic) install_conda restic restic=0.18.1 ;;
    s3fs) install_conda s3fs s3fs-fuse=1.97 ;;
    nginx)
        install_conda nginx nginx=1.31.1
        # The package's bin/nginx is a script that does not work through a link.
        ln -sf "$venv/conda/nginx-1.31.1/sbin/nginx" "$venv/programs/nginx"
        ;;
    haproxy)
        command -v haproxy >/dev/null || install_package haproxy
        haproxy -v | sed -n 1p
        ;;
    samtools)
        command -v samtools >/dev/null || install_package samtools
        samtools version | sed -n 1p
        ;;
    hdf5)
        command -v h5ls >/dev/null || install_package hdf5-tools
        h5ls --version
        ;;
    libs3) command -v s3 >/dev/null || install_package libs3-2 ;;
    pyarrow) install_pyarrow ;;
    model)
        install_python "$venv/model" "$here/model/requirements.txt"
        versions "$venv/model" botocore
        ;;
    terraform) install_terraform ;;
    kopia) install_go kopia github.com/kopia/kopia@v0.21.1 . nohtmlui ;;
    thanos) install_go thanos github.com/thanos-io/thanos@v0.39.2 ./cmd/thanos slim ;;
    minio-py | mountpoint)
        install_python "$venv/sdks" "$here/sdks/requirements.txt"
        versions "$venv/sdks" "minio|s3torchconnectorclient"
        ;;
    kubernetes)
        install_conda etcd etcd=3.4.16
        install_conda kube-apiserver kubernetes-server=1.34.3
        ;;
    javascript) install_javascript ;;
    tables)
        install_python "$venv/tables" "$here/tables/requirements.txt"
        versions "$venv/tables" "deltalake|duckdb|obstore|pyiceberg|s3fs|slatedb"
        ;;
    rclone)
        command -v rclone >/dev/null || install_package rclone || {
            echo "rclone is missing and could not be installed; install it with your system's package manager" >&2
            exit 1
        }
        rclone version | sed -n 1p
        ;;
    *)
        echo "unknown client: $client" >&2
        exit 2
        ;;
    esac
done
