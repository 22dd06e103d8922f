#!/usr/bin/env bash
# The MinIO client against a node, with its default settings.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

export MC_CONFIG_DIR=$PWD/config SSL_CERT_FILE=$S3_CA
mc alias set store "$S3_ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null
timeout 60 mc ready store >/dev/null
bucket=store/mc-client
mc mb "$bucket" >/dev/null
passed "alias, readiness, make a bucket"

for size in 2 200000 70000000; do
    body "put/$size" "$size"
    mc cp --quiet "put/$size" "$bucket/cp/$size" >/dev/null
    mc pipe --quiet "$bucket/pipe/$size" <"put/$size" >/dev/null
    for way in cp pipe; do
        mc cat "$bucket/$way/$size" >got
        same "put/$size" got "$way and cat"
    done
done
passed "cp, pipe and cat, in one piece and in parts"

mc cp --quiet --storage-class REDUCED_REDUNDANCY --attr 'Colour=blue' --tags 'a=1' put/2 "$bucket/a b+ü" >/dev/null
[[ $(mc ls "$bucket") == *"REDUCED_REDUNDANCY a b+ü"* ]] || fail "listing: $(mc ls "$bucket")"
mc mv --quiet "$bucket/a b+ü" "$bucket/moved" >/dev/null
[[ $(mc stat "$bucket/moved") == *blue* && $(mc tag list --json "$bucket/moved") == *'"a":"1"'* ]] || fail "attributes were lost"
passed "storage class, metadata, tags, move"

if [[ -z "${OTHER_SERVER:-}" ]]; then
    equal "$(mc find "$bucket" --metadata 'Colour=blue')" "$bucket/moved" "find by metadata"
    passed "find by metadata"
fi

for number in $(seq 20); do body "tree/$((number % 3))/$number" 100; done
mc mirror --quiet tree "$bucket/tree" >/dev/null
mc mirror --quiet "$bucket/tree" tree-again >/dev/null
same_folders tree tree-again
passed "mirror"

# Changes go on until the copy has them, because nothing tells when mc has begun to listen.
mc mirror --watch --overwrite --remove "$bucket/tree" tree-again >watched.log 2>&1 </dev/null &
mirror=$!
trap 'kill $mirror 2>/dev/null || true' EXIT
for round in $(seq 100); do
    echo "$round" >tree/ready
    mc cp --quiet tree/ready "$bucket/tree/ready" >/dev/null
    sleep 0.3
    if cmp --silent tree/ready tree-again/ready && ((round > 3)); then break; fi
done
body "tree/new/a b+ü%41" 200000
body tree/1/1 300
mc cp --quiet "tree/new/a b+ü%41" "$bucket/tree/new/a b+ü%41" >/dev/null
mc cp --quiet tree/1/1 "$bucket/tree/1/1" >/dev/null
mc rm "$bucket/tree/2/2" >/dev/null
rm tree/2/2
for _ in $(seq 300); do
    if diff -r tree tree-again >/dev/null; then break; fi
    sleep 0.2
done
same_folders tree tree-again
kill $mirror
passed "mirror --watch follows new, changed and deleted objects"

# With a second alias, mc uploads as many bytes as an event names, instead of copying on the server.
mc alias set other "$S3_ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null
mc cp --quiet put/200000 "$bucket/tagged/object" >/dev/null
mc mirror --watch --overwrite "$bucket/tagged" other/mc-client/retagged >retagged.log 2>&1 </dev/null &
mirror=$!
# Only the first copy can come from the mirror's listing, so a second one comes from an event.
for round in $(seq 100); do
    mc tag set "$bucket/tagged/object" "round=$round" >/dev/null
    sleep 0.3
    mc stat --json "$bucket/retagged/object" 2>/dev/null | grep -o '"lastModified":"[^"]*"' >>copies || true
    if (($(sort -u copies | wc -l) > 1)); then break; fi
done
kill $mirror
equal "$(sort -u copies | wc -l)" 2 "copies after changes of tags"
mc cat "$bucket/retagged/object" >got
same put/200000 got "the copy of an object with new tags"
passed "mirror --watch keeps the bytes when tags change"

mc mb --with-versioning "$bucket-undo" >/dev/null
mc mirror --quiet tree/0 "$bucket-undo/tree" >/dev/null
mc rm --recursive --force "$bucket-undo/tree/" >/dev/null
mc undo --recursive --force "$bucket-undo/tree/" >/dev/null
mc mirror --quiet "$bucket-undo/tree" undone >/dev/null
same_folders tree/0 undone
mc rb --force "$bucket-undo" >/dev/null
passed "undo brings back deleted objects"

url=$S3_ENDPOINT/mc-client
# Some versions of curl fail when an HTTP/2 server answers before it has read the body.
status() { curl_checked --http1.1 --output /dev/null --write-out '%{http_code}' "$@"; }
for step in "download 200 403" "upload 403 200" "public 200 200" "none 403 403"; do
    read -r policy get put <<<"$step"
    mc anonymous set "$policy" "$bucket" >/dev/null
    equal "$(status "$url/moved") $(status --upload-file put/2 "$url/anonymous")" "$get $put" "anonymous access after 'set $policy'"
done
passed "anonymous set"

share() { mc share "$1" --json "$2" | python3 -c 'import json, sys; print(json.load(sys.stdin)["share"])'; }
curl_checked --fail --output got "$(share download "$bucket/moved")"
same put/2 got "a shared download"
read -r -a form <<<"$(share upload "$bucket/shared" | sed 's|<FILE>|put/200000|')"
curl_checked --fail "${form[@]:1}"
mc cat "$bucket/shared" >got
same put/200000 got "a shared upload"
passed "share download, share upload (a form)"

if [[ $S3_ENDPOINT == https:* ]]; then
    key="$bucket/secret=$(printf '%064d' 7)"
    mc cp --quiet --enc-c "$key" put/70000000 "$bucket/secret" >/dev/null
    mc cat --enc-c "$key" "$bucket/secret" >got
    same put/70000000 got "a customer key"
    refused "" mc cat "$bucket/secret"
    passed "customer key"
fi

mc rb --force "$bucket" >/dev/null
refused "does not exist" mc ls "$bucket"
passed "remove the bucket with its objects"
