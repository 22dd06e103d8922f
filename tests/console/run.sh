#!/usr/bin/env bash
# Tests the web console in Chromium, and the alert rules and the dashboard with Prometheus.
#
#   run.sh lint                type check, ESLint and Prettier
#   run.sh format              rewrites the sources with Prettier
#   run.sh ARGUMENT...         for `playwright test`: the names of the files *.spec.js
#
# NODE_BINARY names the binary; the default is that of `cargo build --release`. Needs Node.js 26, Python and Debian's apt.
set -euo pipefail
REPOSITORY=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
NODE_BINARY=$(realpath -m "${NODE_BINARY:-${CARGO_TARGET_DIR:-$REPOSITORY/target}/release/entangle}")
tools=${CONSOLE_TOOLS_DIR:-$HOME/.cache/entangle-console}
export REPOSITORY NODE_BINARY AWS_EC2_METADATA_DISABLED=true PATH=$tools/node_modules/.bin:$tools/python/bin:$tools/prometheus/usr/bin:$PATH
mkdir -p "$tools"
cd "$tools"

if ! cmp -s "$REPOSITORY/tests/console/package.json" installed.json; then
    cp "$REPOSITORY/tests/console/package.json" .
    npm install --silent --no-audit --no-fund --no-package-lock </dev/null
    cp package.json installed.json
fi
# Node.js looks for packages above each file, so the tests run in a copy beside the packages.
work=$(mktemp -d "$tools/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
cp -r "$REPOSITORY"/tests/console/* "$REPOSITORY/crates/requests/admin/console" "$work"
cd "$work"

case ${1:-} in
lint)
    tsc --project .
    eslint .
    prettier --check . --log-level warn
    exit
    ;;
format)
    prettier --config package.json --write --log-level warn "$REPOSITORY"/{tests,crates/requests/admin}/console
    exit
    ;;
esac

as_root=()
if ((EUID != 0)); then as_root=(sudo); fi
# The checks of the layout depend on the font: with a wider one, the menu wraps on a phone.
if [[ ! -x ${CHROMIUM:-/usr/bin/chromium} || -z $(fc-list Inter 2>/dev/null) ]] || ! command -v rclone >/dev/null; then
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends chromium fonts-inter rclone </dev/null
fi
if ! cmp -s requirements.txt "$tools/python/installed.txt"; then
    rm -rf "$tools/python"
    python3 -m venv "$tools/python"
    "$tools/python/bin/pip" install --quiet --requirement requirements.txt </dev/null
    cp requirements.txt "$tools/python/installed.txt"
fi
if ! command -v promtool >/dev/null; then
    # Unpacked and not installed, because the package would start a service.
    apt-get download -qq prometheus || { "${as_root[@]}" apt-get update -qq && apt-get download -qq prometheus; }
    dpkg -x prometheus_*.deb "$tools/prometheus"
    rm prometheus_*.deb
fi
playwright test "$@"
