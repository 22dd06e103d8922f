#!/usr/bin/env bash
# What a leased read of 1 KiB takes within the process, by criterion (crates/node/benches/leased.rs): the medians of its samples.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo bench -p node --bench leased -- --output-format bencher
