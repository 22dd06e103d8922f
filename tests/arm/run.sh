#!/usr/bin/env bash
# Cross-compiles Entangle for arm64, and runs members.py with it under QEMU's user mode.
#
#   NODE_BINARY=FILE    an existing x86-64 build; default: cargo build --release
#   ARM_BINARY=FILE     an existing arm64 build of the same sources; default: the same command with --target
#
# Needs Debian's or Ubuntu's qemu-user, gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and iproute2, user namespaces, and
# `rustup target add aarch64-unknown-linux-gnu`.
set -euo pipefail
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")
export CARGO_TARGET_DIR CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
target=aarch64-unknown-linux-gnu

[[ -n ${NODE_BINARY:-} ]] || (cd "$repository" && cargo build --locked --release)
[[ -n ${ARM_BINARY:-} ]] || (cd "$repository" && cargo build --locked --release --target $target)
export NODE_BINARY=${NODE_BINARY:-$CARGO_TARGET_DIR/release/entangle}
export ARM_BINARY=${ARM_BINARY:-$CARGO_TARGET_DIR/$target/release/entangle}
export PYTHONPATH=$repository/tests
# The stored data names its mesh ports and the path of its vaults, which other tests use too.
exec unshare --map-root-user --net --mount python3 -B "$repository/tests/arm/members.py"
