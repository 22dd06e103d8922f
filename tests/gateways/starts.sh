#!/usr/bin/env bash
# Starts a gateway STARTS times (default 1000) in front of three nodes. NODE_BINARY names the binary.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export NODE_BINARY=${NODE_BINARY:-${CARGO_TARGET_DIR:-$here/../../target}/release/entangle}
PYTHONPATH=$here/.. exec python3 -B "$here/starts.py"
