#!/usr/bin/env bash
# Installs Entangle outside the checkout, starts the installed binary, and runs the README's upload commands against it:
# a put, a get and a receipt check. Also checks the systemd unit with systemd-analyze, and the workflows with actionlint.
#
#   run.sh [workflows] [archive] [deb] [cargo]   the checks; all four without arguments
#   PACKAGES=DIR run.sh archive deb   tests what `cargo xtask dist --out DIR` has built, instead of building it
#   PROFILE=release run.sh            builds everything in one profile, so that dependencies are compiled once
#
# By default the packages use the profile `dist` and `cargo install` uses `release`. All builds share CARGO_TARGET_DIR.
# `workflows` needs actionlint, or Go to build it.
# Needs Debian or Ubuntu with dpkg-dev and systemd, but not root: the package is installed into a temporary root.
# `cargo` installs the last commit, not the working tree.
set -euo pipefail

repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")
export CARGO_TARGET_DIR
work=$(mktemp -d)
node=
cleanup() {
    if [[ -n $node ]]; then kill "$node" 2>/dev/null || true; fi
    rm -rf "$work"
}
trap cleanup EXIT

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# The user's own settings must not redirect a command to another store.
unset "${!ENTANGLE_@}" "${!AWS_@}"
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null

install_aws() {
    # The README's commands need AWS_ENDPOINT_URL, which older versions ignore in favour of Amazon's endpoint.
    local venv=${XDG_CACHE_HOME:-$HOME/.cache}/entangle-packages wanted
    wanted=$(grep '^awscli==' "$repository/tests/clients/requirements.txt")
    if [[ $(cat "$venv/stamp" 2>/dev/null) != "$wanted" ]]; then
        python3 -m venv --clear "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check "$wanted"
        echo "$wanted" >"$venv/stamp"
    fi
    PATH=$venv/bin:$PATH
}

need_packages() {
    if [[ -z ${PACKAGES:-} ]]; then
        PACKAGES=$work/packages
        local flags=(--out "$PACKAGES")
        if [[ ${PROFILE:-dist} != dist ]]; then
            (cd "$repository" && cargo build --locked --profile "$PROFILE" --package entangle)
            flags+=(--binary "$CARGO_TARGET_DIR/${PROFILE/#dev/debug}/entangle")
        fi
        (cd "$repository" && cargo xtask dist "${flags[@]}")
    fi
    (cd "$PACKAGES" && sha256sum --check --quiet SHA256SUMS)
}

# check_files ROOT PREFIX: everything beside the binary is usable.
check_files() {
    local root=$1 prefix=$1$2 warnings
    zcat "$prefix/share/man/man1/entangle-cluster-init.1.gz" | grep 'mesh' >/dev/null || fail "no man page"
    bash -n "$prefix/share/bash-completion/completions/entangle"
    [[ -s $prefix/share/doc/entangle-store/docs/cluster.md ]] || fail "no manual"
    [ -x "$prefix/lib/entangle/kms-systemd-creds" ] || fail "no key service for systemd-creds"
    cmp "$repository/deploy/nginx.conf" "$prefix/share/entangle/nginx.conf" || fail "no nginx configuration"
    cmp "$repository/deploy/haproxy.cfg" "$prefix/share/entangle/haproxy.cfg" || fail "no HAProxy configuration"
    cmp "$repository/deploy/prometheus/alerts.yml" "$prefix/share/entangle/alerts.yml" || fail "no alert rules"
    grep -q '^tokio [0-9.]*: LICENSE$' "$prefix/share/doc/entangle-store/THIRD-PARTY-LICENSES" ||
        fail "no third-party licences"
    grep -q '^entangle:' "$root/etc/passwd" || fail "the user entangle was not created"
    # The unit's default dependencies, which this root lacks. An unknown setting gives only a warning, so any output fails.
    mkdir -p "$root/etc/systemd/system"
    printf '[Unit]\n' >"$root/etc/systemd/system/sysinit.target"
    warnings=$(systemd-analyze verify --man=no --root="$root" entangle.service 2>&1) || fail "$warnings"
    [[ -z $warnings ]] || fail "$warnings"
}

# check_serves BIN_DIRECTORY [FLAG...]
check_serves() {
    install_aws
    local PATH=$1:$PATH endpoint
    shift
    cd "$(mktemp -d -p "$work")"
    mkfifo ready
    entangle serve --json --data entangle-data --s3 127.0.0.1:0 --admin off "$@" >ready 2>log &
    node=$!
    exec 3<ready
    endpoint=$(timeout 300 head -n 1 <&3 | sed -n 's/.*"endpoint":"\([^"]*\)".*/\1/p')
    [[ -n $endpoint ]] || fail "the node did not start: $(cat log)"

    awk '/^```/ {inside = ($0 == "```sh"); next} inside' "$repository/README.md" |
        sed "s|http://127.0.0.1:9000|$endpoint|" >readme.sh
    grep -qF "AWS_ENDPOINT_URL=$endpoint " readme.sh || fail "the README does not set the endpoint"
    bash -euo pipefail readme.sh | tee output
    grep -qx hello output || fail "the object was not read back"
    grep -q Verified output || fail "the receipt was not verified"

    kill "$node"
    wait "$node" || fail "the node did not stop cleanly: $(cat log)"
    node=
    exec 3<&-
    cd "$OLDPWD"
}

test_archive() {
    need_packages
    local root=$work/archive
    mkdir -p "$root/usr/local" "$root/etc"
    tar -xf "$PACKAGES"/entangle-*-linux.tar.gz -C "$root/usr/local" --strip-components=1 --no-overwrite-dir
    systemd-sysusers --root="$root" entangle.conf
    check_files "$root" /usr/local
    check_serves "$root/usr/local/bin" --config "$root/usr/local/share/entangle/entangle.toml"
}

test_deb() {
    need_packages
    local root=$work/deb
    mkdir -p "$root/var/lib/dpkg" "$root/var/lib/entangle"
    # The temporary root has no packages, so the dependencies are those of this machine.
    local dpkg=(env PATH="$PATH:/usr/sbin:/sbin" dpkg --root="$root" --log=/dev/null
        '--force-depends,not-root,script-chrootless')
    "${dpkg[@]}" --install "$PACKAGES"/entangle-store_*.deb
    check_files "$root" /usr
    check_serves "$root/usr/bin" --config "$root/etc/entangle/entangle.toml"

    touch "$root/var/lib/entangle/data"
    "${dpkg[@]}" --purge entangle-store
    [[ ! -e $root/usr/bin/entangle && ! -e $root/etc/entangle ]] || fail "the purge left files of the package"
    [[ -e $root/var/lib/entangle/data ]] || fail "the purge removed data"
}

test_cargo() {
    # Cargo takes git sources for unchanged, and would link whatever version of our crates the build directory holds.
    (cd "$repository" && cargo clean --workspace --profile "${PROFILE:-release}")
    cargo install --locked --profile "${PROFILE:-release}" --root "$work/cargo" --git "file://$repository" \
        --rev "$(git -C "$repository" rev-parse HEAD)" entangle
    check_serves "$work/cargo/bin"
}

test_workflows() {
    local actionlint=(actionlint)
    if ! command -v actionlint >/dev/null; then
        command -v go >/dev/null || fail "install actionlint or Go"
        actionlint=(go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12)
    fi
    (cd "$repository" && "${actionlint[@]}" .github/workflows/*.yml)
}

(($#)) || set -- workflows archive deb cargo
for way in "$@"; do
    [[ $(type -t "test_$way") == function ]] || fail "unknown check: $way; use workflows, archive, deb or cargo"
    echo "== $way"
    "test_$way"
done
echo "passed: $*"
