# Sourced, at the root of the checkout: finds the systems that Entangle is measured against, or installs them outside the checkout.
#
#   ENTANGLE_TOOLS_DIR=DIR     where they are installed; default: ~/.cache/entangle-tools
#   ENTANGLE_ETCD=DIR          where etcd and etcdctl are; default: a pinned version is built with Go
#   ENTANGLE_GARAGE=PROGRAM    a Garage 2; default: it is built from crates.io

tools=${ENTANGLE_TOOLS_DIR:-$HOME/.cache/entangle-tools}

# Sets $etcd to the directory of etcd and etcdctl. An etcd on the PATH is not used, because distributions ship older and slower versions.
find_etcd() {
    local version=3.7.4
    etcd=${ENTANGLE_ETCD:-$tools/etcd-$version}
    if [[ -x $etcd/etcd && -x $etcd/etcdctl ]]; then return; fi
    if [[ -n ${ENTANGLE_ETCD:-} ]]; then
        echo "SKIPPED: etcd, because ENTANGLE_ETCD ($etcd) does not contain both etcd and etcdctl" >&2
    elif ! PATH=$PATH:/usr/local/go/bin command -v go >/dev/null; then
        echo "SKIPPED: etcd, because building version $version needs Go. Install Go, or set ENTANGLE_ETCD to a directory with etcd and etcdctl" >&2
    else
        echo "building etcd $version in $etcd: this takes a few minutes" >&2
        build_etcd "$version" "$etcd" </dev/null >&2 ||
            echo "SKIPPED: etcd, because version $version could not be built. Set ENTANGLE_ETCD to a directory with etcd and etcdctl" >&2
    fi
}

# build_etcd VERSION DIR. `go install` refuses etcd's modules, which have replace directives, so a module in DIR requires them.
build_etcd() (
    local server=go.etcd.io/etcd/server/v3 client=go.etcd.io/etcd/etcdctl/v3
    export PATH=$PATH:/usr/local/go/bin CGO_ENABLED=0 GOWORK=off
    mkdir -p "$2" && cd "$2" && echo "module etcd-for-benchmarks" >go.mod &&
        go get "$server@v$1" "$client@v$1" &&
        go build -trimpath -o etcd "$server" &&
        go build -trimpath -o etcdctl "$client"
)

# Sets $garage to the program.
find_garage() {
    local version=2.5.0
    garage=${ENTANGLE_GARAGE:-$tools/bin/garage}
    if [[ -n "${ENTANGLE_GARAGE:-}" || "$("$garage" --version 2>/dev/null)" == *"$version"* ]]; then return; fi
    echo "installing Garage $version into $tools: this takes a while" >&2
    CARGO_TARGET_DIR="$tools/garage-build" cargo install --quiet --locked --root "$tools" --version "$version" \
        --no-default-features --features bundled-libs,lmdb garage </dev/null >&2 ||
        echo "SKIPPED: Garage could not be built. Say where one is with ENTANGLE_GARAGE" >&2
    rm -rf "$tools/garage-build"
}

# Sets $minio to the program. Installs it from conda-forge if it is missing.
find_minio() {
    minio=${ENTANGLE_MINIO:-$tools/minio/bin/minio}
    if [[ -z ${ENTANGLE_MINIO:-} && ! -x $minio ]]; then
        micromamba create --yes --quiet --prefix "$tools/minio" --channel conda-forge minio-server </dev/null >&2
    fi
}

# Sets $weed to the program of SeaweedFS, in the same way.
find_seaweedfs() {
    weed=${ENTANGLE_WEED:-$tools/seaweedfs/bin/weed}
    if [[ -z ${ENTANGLE_WEED:-} && ! -x $weed ]]; then
        micromamba create --yes --quiet --prefix "$tools/seaweedfs" --channel conda-forge seaweedfs </dev/null >&2
    fi
}

# Sets $rclone in the same way. One on the PATH is not used, because distributions ship much older versions.
find_rclone() {
    rclone=${ENTANGLE_RCLONE:-$tools/rclone/bin/rclone}
    if [[ -z ${ENTANGLE_RCLONE:-} && ! -x $rclone ]]; then
        micromamba create --yes --quiet --prefix "$tools/rclone" --channel conda-forge rclone </dev/null >&2
    fi
}
