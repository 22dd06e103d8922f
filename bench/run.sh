#!/usr/bin/env bash
# Builds the program once, and runs benchmarks by name. Tables go to standard output, and progress to standard error.
#
#   bench/run.sh                              lists the benchmarks
#   bench/run.sh NAME --help                  shows the method and the options of one
#   bench/run.sh NAME[,NAME...] [OPTION...]   runs them in turn, each with these options
#
# NODE_BINARY names an existing build to measure. README.md has the other variables.
set -euo pipefail
bench=$(realpath "$(dirname "${BASH_SOURCE[0]}")")

# The needs are the cases of `provide`.
benchmarks="\
NAME                NEEDS           MEASURES
headline            wan,etcd        the README's table: latency, failover and throughput with default settings
load-curve          wan,etcd,plots  write latency against offered load in three and five regions, with a plot
versus              wan,etcd,plots  writes, reads, contention, rising load and failover by region, against Raft and etcd
packets             wan             two builds of five members: packets, CPU time, latency and failover
capped              wan,etcd        write throughput over links of 100 Mbit/s
uplinks             wan,etcd        write throughput of five sites that each have one uplink of 20 Mbit/s
long-path           wan             how much of a long 200 Mbit/s path PUTs and GETs fill, and small writes beside them
overload            wan             errors, goodput and recovery at three times the capacity of the links
slow-member         wan,etcd        latency at the other members while one has a slow or hung disk, loses packets or lacks CPU
mesh                wan,etcd        write latency after a link is cut, with and without relaying
autopilot           wan,etcd,plots  a load that moves between regions, and contended keys
applications        wan,minio,apps  whole jobs of delta-rs, restic and rclone in three regions, against MinIO in one
many-leases         wan             local reads of 1,000 buckets and beside a busy prefix; the pause after a holder is killed
round-trips         wan             PUTs, copies, parts and remote objects, in round trips to a majority
plan                wan             the latencies of entangle cluster plan against measurements in three layouts
listings            wan             listings while all regions write
residency           wan             a bucket in a one-region group against a global bucket
lifecycle           wan             the rate at which a lifecycle rule expires objects across regions
transfer            wan             state transfer to a distant new member
ledger              wan             the ledger's cost, and the delay until an inclusion proof exists
saturation          etcd,garage     throughput of three local nodes, with CPU time by stage
small-requests      -               rate and CPU time of 1 KiB requests, through a gateway or against another build
idle                etcd            the CPU share of an idle member
upkeep              -               CPU time and system calls of upkeep, with 20,000 and with 200,000 chunk files
growth              -               backup, erasure, deletion, listing, a returning member, idling and memory, at two sizes
rebuild             minio           the rate at which a lost member is rebuilt, and a lost disk against MinIO
groups              -               one group against four that share a bucket
moves               checker,sdk     a million objects moved and split under load, against rclone sync
replication         minio,rclone    the delay of copies in MinIO, a rule's cost for writes, and the first copy against rclone
qkd                 -               write throughput with and without QKD keys
sse-kms             -               SSE-KMS with a warm key cache, against SSE-S3
minio               minio,seaweedfs objects of three sizes and short ranges at one node, against MinIO and SeaweedFS
peers               garage          one and three nodes by object size, against Garage
large               minio,hashes    large objects by layout, against MinIO; peak memory
vaults              wan,minio       large objects across regions, and through a MinIO vault
gateway-cpu         -               the members' CPU time for large objects, with and without a gateway
long-life           -               what grows over five million overwrites: data directories, joins, backups and memory
pages               minio,garage    listing pages a second with a million objects
snapshots           -               snapshots, forks, rollbacks and seals with a million objects
capacity            -               CPU time, restart, repair, erasure and memory up to ten million objects
leased              -               a leased read inside the process
cost                -               instructions and allocations of a write, against results/cost.txt
request-cost        -               instructions and allocations of each kind of request
authorization-cost  -               the share of authorisation in the instructions of a GET"

source "$bench/tools.sh"
profile=${PROFILE:-release}
target=$(realpath -m "${CARGO_TARGET_DIR:-$bench/../target}")
python=python3
options=("${@:2}")

cargo_here() { (cd "$bench/.." && CARGO_TARGET_DIR=$target cargo "$@"); }
needs_of() { awk -v name="$1" 'NR > 1 && $1 == name { gsub(",", " ", $2); print $2 }' <<<"$benchmarks"; }
wants_help() { [[ " ${options[*]} " =~ \ (--help|-h)\  ]]; }

provide() {
    # A peer that --systems leaves out is not installed.
    if [[ $1 =~ ^(etcd|minio|seaweedfs|garage)$ && ${options[*]} == *--systems* && ${options[*],,} != *$1* ]]; then return; fi
    case $1 in
    entangle)
        if [[ -n ${NODE_BINARY:-} ]]; then return; fi
        cargo_here build --locked --profile "$profile" -p entangle
        export NODE_BINARY=$target/$profile/entangle
        ;;
    hashes | checker)
        if [[ $NODE_BINARY != "$target/$profile/entangle" ]]; then return; fi
        cargo_here build --locked --profile "$profile" -p entangle -p chaos --bin "${1/checker/cluster}"
        ;;
    wan)
        if [[ -v ENTANGLE_WAN ]]; then return; fi
        cargo_here build --locked --release --manifest-path bench/emulator/Cargo.toml
        export ENTANGLE_WAN=$target/release/wan
        ;;
    etcd) find_etcd && export ENTANGLE_ETCD=$etcd ;;
    minio) find_minio && export ENTANGLE_MINIO=$minio ;;
    seaweedfs) find_seaweedfs && export ENTANGLE_WEED=$weed ;;
    apps) bash "$bench/../tests/clients/install.sh" restic rclone tables ;;
    sdk) bash "$bench/../tests/clients/install.sh" boto3 rclone ;;
    rclone) find_rclone && export ENTANGLE_RCLONE=$rclone ;;
    garage) find_garage && export ENTANGLE_GARAGE=$garage ;;
    plots)
        if [[ -x $tools/plots/bin/python ]] || { python3 -m venv "$tools/plots" && "$tools/plots/bin/pip" install --quiet matplotlib==3.11.2; }; then
            python=$tools/plots/bin/python
        else
            rm -rf "$tools/plots"
            echo "SKIPPED: plots, because matplotlib could not be installed"
        fi
        ;;
    esac
}

# Replaces the shell, so that a signal reaches the benchmark and it can stop its servers.
measure() {
    case $1 in
    cost)
        if wants_help; then exec sed -n '2,/^set /s/^# \?//p' "$bench/cost.sh"; fi
        exec bash "$bench/cost.sh" "${options[@]}"
        ;;
    leased)
        if wants_help; then exec echo "Runs crates/replica/node/benches/leased.rs. It has no options."; fi
        cargo_here bench -p node --bench leased
        exit
        ;;
    esac
    local script=$bench/suites/${1//-/_}.py
    if [[ ! -f $script ]]; then script=$bench/$1.py; fi
    PYTHONPATH=$bench:$bench/../tests exec "$python" -B "$script" "${options[@]}"
}

case ${1:---list} in
--list) exec echo "$benchmarks" ;;
--help | -h) exec sed -n '2,/^set /s/^# \?//p' "$0" ;;
esac
IFS=, read -r -a names <<<"$1"
needs=()
for name in "${names[@]}"; do
    read -r -a own < <(needs_of "$name") || { echo "no benchmark is called '$name'; bench/run.sh lists them" >&2; exit 2; }
    # These two build programs of their own.
    if [[ $name != cost && $name != leased ]]; then needs+=(entangle "${own[@]}"); fi
done
if [[ " ${options[*]} " == *" --etcd "* ]]; then needs+=(etcd); fi
if ! wants_help; then
    for need in "${needs[@]}"; do provide "$need" >&2; done
fi
if ((${#names[@]} == 1)); then measure "${names[0]}"; fi

code=0
for name in "${names[@]}"; do
    printf '\n## %s\n\n' "$name"
    (measure "$name") || {
        last=$?
        echo "$name exited with code $last" >&2
        # A missed target (3) must not hide a benchmark that failed.
        if ((code == 0 || code == 3)); then code=$last; fi
    }
done
exit "$code"
