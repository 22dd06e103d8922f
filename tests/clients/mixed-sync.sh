#!/usr/bin/env bash
# `aws s3 sync` of files of which some are empty and some denied takes at most twice as long through the proxy as directly. The server
# responds to such uploads without `100 Continue`, and a proxy that then keeps the connection open stalls or breaks the next one.
# Only for the schemes with a proxy. This compares wall times, so it runs alone.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

signed_curl --fail --request PUT "$S3_ENDPOINT/mixed-sync"
cat >policy <<END
{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::mixed-sync/*.denied"}}
END
signed_curl --fail --upload-file policy "$S3_ENDPOINT/mixed-sync?policy="
mkdir tree
for number in $(seq -w 1 60); do
    case $((10#$number % 5)) in
    0) : >"tree/$number" ;;
    2) body "tree/$number.denied" $((10#$number % 2 ? 10 : 300000)) ;;
    *) body "tree/$number" 50000 ;;
    esac
done
export AWS_DEFAULT_REGION=us-east-1 AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null AWS_CA_BUNDLE=$S3_CA

# sync_ms ENDPOINT FOLDER: prints how long the upload took.
sync_ms() {
    local started=${EPOCHREALTIME/[.,]/}
    if aws --endpoint-url "$1" s3 sync --no-progress tree "s3://mixed-sync/$2" >said 2>&1; then fail "nothing was denied"; fi
    echo $(((${EPOCHREALTIME/[.,]/} - started) / 1000))
    equal "$(grep --count '^upload: ' said) $(grep --count 'denied.*AccessDenied' said)" "48 12" "uploads and denials at $1"
}

# The fastest of three rounds counts, because other load can only slow one down.
for round in 1 2 3; do
    sync_ms "${S3_UPSTREAMS%% *}" "direct-$round" >>direct
    sync_ms "$S3_ENDPOINT" "proxied-$round" >>proxied
done
direct=$(sort --numeric-sort direct | sed -n 1p) proxied=$(sort --numeric-sort proxied | sed -n 1p)
((proxied <= 2 * direct)) || fail "$proxied ms through the proxy, and $direct ms directly"
aws --endpoint-url "$S3_ENDPOINT" s3 sync --quiet s3://mixed-sync/proxied-1 tree-again
diff --recursive --exclude '*.denied' tree tree-again >&2 || fail "the files differ"
passed "60 files: $proxied ms through the proxy, $direct ms directly"
