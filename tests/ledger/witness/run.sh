#!/usr/bin/env bash
# Witnesses and logs that others wrote, with those of Entangle (docs/internals/testing.md): `run.sh ENTANGLE`, with the path of the binary.
set -euo pipefail
entangle=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")"

if ! command -v go >/dev/null || ! go mod download 2>/dev/null; then
    echo "SKIPPED: filippo.io/torchwood cannot be had here: no witness of others was asked" >&2
    exit "${LEDGER_REQUIRED:-0}"
fi
folder=$(mktemp -d -t entangle-witness-XXXXXX)
started=()
trap 'kill "${started[@]}" 2>/dev/null || true; wait "${started[@]}" 2>/dev/null || true; rm -rf "$folder"' EXIT
go build -o "$folder/log" .
go build -o "$folder" filippo.io/torchwood/cmd/litewitness filippo.io/torchwood/cmd/witnessctl
cd "$folder"

# Waits until a command says what is wanted.
until_said() {
    local wanted=$1 said
    shift
    for _ in $(seq 300); do
        said=$("$@" 2>&1 || true)
        if [[ $said == *"$wanted"* ]]; then return; fi
        sleep 0.1
    done
    printf 'not said in time: %s\n%s\n' "$wanted" "$said" >&2
    tail -n 20 "$folder"/*.log >&2
    exit 1
}

# A log of sumdb, cosigned by a witness of Entangle.
"$entangle" --json witness --dir witness --listen 127.0.0.1:0 >witness.json 2>witness.log &
started+=($!)
until_said '"ok":true' cat witness.json
url=$(sed -E 's/.*"url":"([^"]*)".*/\1/' witness.json)
./log "$url" witness/witness.vkey witness/logs

# A ledger of Entangle, cosigned by litewitness.
ssh-keygen -q -t ed25519 -N '' -f key
eval "$(ssh-agent -a "$folder/agent")" >/dev/null
started+=("$SSH_AGENT_PID")
ssh-add -q key
name=litewitness.example port=$((20000 + RANDOM % 20000))
fingerprint=$(ssh-keygen -l -f key.pub | cut -d ' ' -f 2)
./litewitness -name $name -db lite.db -ssh-agent agent -key "$fingerprint" -listen "127.0.0.1:$port" 2>lite.log &
started+=($!)
until_said listening cat lite.log
vkey=$(sed -nE 's/.*vkey="?([^" ]+).*/\1/p' lite.log)
serve=("$entangle" --json serve --data data --s3 127.0.0.1:0 --admin off --witness "http://127.0.0.1:$port=$vkey")
"${serve[@]}" >node.json 2>node.log &
started+=($!)
until_said '"ok":true' cat node.json
endpoint=$(sed -E 's/.*"endpoint":"([^"]*)".*/\1/' node.json)
until_said 'unknown log' "$entangle" status --endpoint "$endpoint" --keys data-keys
log=$(sed -n 's/^log //p' data-keys/policy)
./witnessctl add-log -db lite.db -origin "${log%%+*}" 2>/dev/null
./witnessctl add-key -db lite.db -origin "${log%%+*}" -key "$log" 2>/dev/null
until_said "  cosigned by $name" "$entangle" status --endpoint "$endpoint" --keys data-keys
echo "litewitness: it cosigns the ledger of a node"
