#!/usr/bin/env bash
# Prints the path of the binary of a release or a revision, and builds it first if needed: in OLD_TARGET_DIR, or below the
# target directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

revision="$1"
if [[ -f "tests/releases/$revision/commit" ]]; then revision="$(<"tests/releases/$revision/commit")"; fi
revision="$(git rev-parse --short=12 "$revision^{commit}")"
build="${OLD_TARGET_DIR:-$(realpath -m "${CARGO_TARGET_DIR:-target}")/old}"
program="$build/entangle-$revision"
if [[ ! -x "$program" ]]; then
  echo "building $revision" >&2
  source="$(mktemp -d)"
  trap 'rm -rf "$source"' EXIT
  # With the commit's times, cargo would reuse the crates of the revision that it built before.
  git archive "$revision" | tar -xm -C "$source"
  (cd "$source" && CARGO_TARGET_DIR="$build" cargo build --release -p entangle >&2)
  cp "$build/release/entangle" "$program"
fi
echo "from $revision ($(git log -1 --format=%cs "$revision")) to $(git describe --always --dirty)" >&2
echo "$program"
