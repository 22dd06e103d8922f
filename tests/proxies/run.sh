#!/usr/bin/env bash
# Tests the packaged proxy configurations: run.sh [requests] [failover]. Both run by default.
#
#   NODE_BINARY   the binary; default: target/release/entangle
#
# First: tests/clients/install.sh boto3 nginx haproxy. Needs root and iproute2. Each test has namespaces of its own, so it
# uses the addresses of the packaged files, and has no route to any other machine.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
clients=${CLIENTS_DIR:-$HOME/.cache/entangle-clients}
export NODE_BINARY=${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}
export PATH=$clients/bin:$clients/programs:$PATH PYTHONPATH=$here/.. AWS_EC2_METADATA_DISABLED=true
(($#)) || set -- requests failover
for test in "$@"; do
    unshare --net --mount --pid --fork --kill-child --mount-proc python3 -B -u "$here/check_$test.py"
done
