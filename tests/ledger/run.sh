#!/usr/bin/env bash
# The ledger, checked by what shares no line with it: a second verifier, and tools that others wrote (docs/internals/testing.md).
#
# What is missing here is skipped, and said loudly; with LEDGER_REQUIRED=1 it is a failure.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

skipped=0
skip() {
    echo "SKIPPED: $1" >&2
    skipped=1
}

folder=$(mktemp -d -t entangle-ledger-XXXXXX)
trap 'rm -rf "$folder"' EXIT

# As `cargo test --workspace` builds them, so that nothing is built a second time.
"${CARGO:-cargo}" build --quiet --profile test --workspace --example judge --example log --bin entangle
built=${CARGO_TARGET_DIR:-target}/debug/examples
"$built/log" "$folder/log"

# Python with what it needs, in a folder of its own.
python=${ENTANGLE_TOOLS_DIR:-$HOME/.cache/entangle-tools}/ledger-python
has() { "$python/bin/python" -c "import $1" 2>/dev/null; }
ml_dsa=cryptography.hazmat.primitives.asymmetric.mldsa
if ! has $ml_dsa; then
    rm -rf "$python"
    { python3 -m venv "$python" && "$python/bin/pip" install --quiet cryptography; } >&2 || true
fi
has pymerkle || "$python/bin/pip" install --quiet pymerkle==7.0.0 >&2 || true
if has $ml_dsa; then
    "$python/bin/python" tests/ledger/agree.py "$built/judge" "$@"
else
    skip "Python has no cryptography: the second verifier was not asked"
fi
if has pymerkle; then
    "$python/bin/python" tests/ledger/trees.py "$folder/log"
else
    skip "pymerkle cannot be had here (it needs Python 3.11): its trees were not compared"
fi

if ! command -v go >/dev/null; then
    skip "there is no Go here: golang.org/x/mod/sumdb was not asked"
elif (cd tests/ledger/go && go build -o "$folder/sumdb" .); then
    "$folder/sumdb" "$folder/log"
else
    skip "golang.org/x/mod cannot be had here: it was not asked"
fi

if "${CARGO:-cargo}" build --quiet --manifest-path tests/ledger/rust/Cargo.toml --locked; then
    "${CARGO_TARGET_DIR:-tests/ledger/rust/target}/debug/interop" "$folder/log"
else
    skip "signed_note, tlog_tiles and ct-merkle cannot be had here: they were not asked"
fi

# Every write is flushed before it is answered.
PYTHONPATH=tests python3 -B tests/ledger/flush.py "${CARGO_TARGET_DIR:-target}/debug/entangle" || {
    [[ $? == 77 ]] || exit 1
    skip "strace cannot be had here: that writes are flushed before they are answered was not looked at"
}

if [[ $skipped == 1 && ${LEDGER_REQUIRED:-0} == 1 ]]; then exit 1; fi
