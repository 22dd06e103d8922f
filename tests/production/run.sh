#!/usr/bin/env bash
# Runs docs/production.md, docs/upgrading.md and the runbooks for lost hosts on four Debian hosts. Also gives `entangle up` wrong
# input, and kills it. Each host has its own namespaces and root file system, and runs Debian's systemd, sshd and apt.
#
#   run.sh [SCENARIO...]   the scenarios of checks.py, each on fresh hosts; all without arguments
#   run.sh first-year      takes a cluster of the previous release through a year of growth and failures; see year/plan.py
#   run.sh first-year-short   the same with less data and a shorter outage
#
#   NODE_BINARY   the binary that `cargo xtask dist` packages; the default is that of `cargo build --release`
#   PACKAGES      a directory that `cargo xtask dist --out` has filled, to test instead
#   OLD_BINARY    the build of the previous release, for the first year
#   TOOLS_DIR     keeps the hosts' image between runs; delete its directory `production` to get newer packages
#
# What differs from real hosts:
#   - MinIO stands in for Amazon S3, so the cluster file gets a `store_endpoint`.
#   - The upgrade installs the same binary, in a package with a higher version. The guide of 0.5.0 installs that binary too.
#   - /etc/hosts stands in for DNS, a directory of packages for Debian's mirror, and `accept-new` for the operator who
#     confirms the SSH key of an unknown host.
#   - The hosts share this machine's kernel. `sysctl` writes to plain files, and a power cut keeps unflushed writes.
#
# Needs root on Debian with current apt lists, Linux 5.14 with cgroup2 mounted, the git history, dpkg-dev, iproute2, nftables,
# curl, Python 3, minio and the AWS CLI. The first year also needs loop devices, e2fsprogs, boto3 and rclone.
# It installs nothing on this machine, and the hosts have no route to any other.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
((EUID == 0)) || { echo "run this as root: it creates namespaces and cgroups" >&2; exit 2; }
hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) || { echo "cgroup2 is not mounted" >&2; exit 2; }
tools=$(realpath -m "${TOOLS_DIR:-$HOME/.cache/entangle-tools}/production")
# A child of this process's cgroup, so that the caller's limits still apply.
cgroup=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/entangle-production-$$
work=$(mktemp -d)
namespaces=

# shellcheck disable=SC2329 # The trap calls it.
finish() {
    # Every process and mount of the test ends with its namespaces.
    if [[ -n $namespaces ]]; then kill -KILL "$namespaces" 2>/dev/null || true; fi
    for _ in {1..100}; do
        [[ -d $cgroup ]] || break
        find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
    done
    rm -rf --one-file-system "$work"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

if [[ -z ${PACKAGES:-} ]]; then
    PACKAGES=$work/packages
    binary=$(realpath "${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}")
    (cd "$here/../.." && cargo xtask dist --binary "$binary" --out "$PACKAGES")
fi
package=$(realpath -e "$PACKAGES"/entangle-store_*.deb)
unshare --mount --pid --fork --kill-child --mount-proc bash "$here/image.sh" "$tools"

mkdir "$cgroup"
export PYTHONPATH=$here/.. AWS_EC2_METADATA_DISABLED=true
mapfile -t scenarios < <(python3 -B "$here/checks.py" --list)
if (($#)); then scenarios=("$@"); fi
failed=()
for scenario in "${scenarios[@]}"; do
    mkdir "$work/hosts"
    unshare --net --mount --pid --fork --kill-child --mount-proc \
        python3 -B -u "$here/checks.py" "$scenario" "$package" "$tools/image" "$work/hosts" "$cgroup" &
    namespaces=$!
    wait "$namespaces" || failed+=("$scenario")
    namespaces=
    rm -rf --one-file-system "$work/hosts"
done
((${#failed[@]} == 0)) || { echo "FAILED: ${failed[*]}" >&2; exit 1; }
