#!/usr/bin/env bash
# Builds the program with profile-guided optimisation, and prints the directory that holds it. The release workflow uses it.
# It compiles everything twice: first with counters, to run the loads of pgo.py on this machine, and then with their counts.
#
#   PROFILE=release          the Cargo profile; default: dist
#   LLVM_PROFDATA=PROGRAM    llvm-profdata of the LLVM version of rustc; default: that of `rustup component add llvm-tools`
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

profile=${PROFILE:-dist}
host=$(rustc --print host-tuple)
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
command -v "$profdata" >/dev/null || { echo "llvm-profdata is missing: run \`rustup component add llvm-tools\`" >&2; exit 1; }
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
counts=$CARGO_TARGET_DIR/pgo
binaries=$CARGO_TARGET_DIR/$host/$profile

# With --target, the flags do not apply to build scripts and procedural macros.
build() {
    CARGO_ENCODED_RUSTFLAGS=$1 cargo build --locked --profile "$profile" --target "$host" --package entangle >&2
}

build "-Cprofile-generate=$counts"
rm -rf "$counts"
NODE_BINARY=$binaries/entangle PYTHONPATH=tests python3 -B bench/pgo.py >&2
# Cargo compiles again only if the flags change, so each merged profile gets a new name.
merged=$counts/$(date +%s).profdata
"$profdata" merge --output "$merged" "$counts"/*.profraw
build "-Cprofile-use=$merged"
echo "$binaries"
