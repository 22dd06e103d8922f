# Shared by .ci/run and .ci/long: the environment, helpers, and the loop that runs and times steps.
# A script sources this file, defines one function for each name in `steps`, and calls `main "$@"`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Builds are kept outside the checkout, so that a fresh clone on the same machine reuses the dependencies.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${ENTANGLE_TARGET_DIR:-$HOME/.cache/entangle-target}}
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
tools=${ENTANGLE_TOOLS_DIR:-$HOME/.cache/entangle-tools}
# A node refuses ENTANGLE_* variables that it does not know.
unset ENTANGLE_TARGET_DIR ENTANGLE_TOOLS_DIR
# Test clients have explicit credentials and must never ask a cloud metadata service.
export AWS_EC2_METADATA_DISABLED=true
# For tests/harness.
export PYTHONPATH=$PWD/tests

debug=$CARGO_TARGET_DIR/debug
release=$CARGO_TARGET_DIR/release
# The build directory is emptied when it grows beyond this size.
target_gib_max=30

require() {
    local tool missing=0
    for tool in "$@"; do
        command -v "$tool" >/dev/null || { echo "missing: $tool" >&2; missing=1; }
    done
    [[ $missing == 0 ]]
}

prepare() {
    local used_gib
    require cargo rustfmt cargo-clippy cc git python3
    mkdir -p "$CARGO_TARGET_DIR" "$tools"
    used_gib=$(du -s --block-size=1G "$CARGO_TARGET_DIR" | cut -f1)
    if ((used_gib > target_gib_max)); then
        echo "emptying $CARGO_TARGET_DIR: $used_gib GiB"
        rm -rf "${CARGO_TARGET_DIR:?}"/*
    fi
    cargo --version
    retry cargo fetch --locked
}

# Builds programs with the dependencies that `cargo test --workspace` has compiled. Cargo enables the features of
# dev-dependencies only if a test or an example is selected, so one small example is built too.
build_debug() {
    cargo build --workspace --example judge "$@"
}

retry() {
    "$@" || { echo "retrying: $*" >&2; sleep 5; "$@"; }
}

notes=()
skipped() {
    notes+=("SKIPPED: $1")
    echo "SKIPPED: $1" >&2
}

timings=()
current=
finish() {
    local code=$? line
    echo
    echo "== steps"
    for line in "${timings[@]}"; do echo "$line"; done
    printf '%-10s %5d s\n' total "$SECONDS"
    for line in "${notes[@]}"; do echo "$line"; done
    if [[ $code != 0 ]]; then echo "FAILED in the step ${current:-?} (exit code $code)"; else echo "all steps passed"; fi
}

main() {
    if [[ ${1:-} == --list ]]; then
        printf '%s\n' "${steps[@]}"
        return
    fi
    local started
    for current in "$@"; do
        if [[ " ${steps[*]} " != *" $current "* ]]; then
            echo "no such step: $current (steps: ${steps[*]})" >&2
            exit 2
        fi
    done
    if (($#)); then steps=("$@"); fi
    trap finish EXIT
    # Otherwise `finish` would see the exit code of the last command, and report an interrupted run as passed.
    trap 'exit 130' INT
    trap 'exit 143' TERM
    for current in "${steps[@]}"; do
        echo
        echo "== $current"
        started=$SECONDS
        "$current"
        timings+=("$(printf '%-10s %5d s' "$current" $((SECONDS - started)))")
    done
}
