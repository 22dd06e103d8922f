#!/usr/bin/env bash
# s3fs-fuse with a limited key. It needs /dev/fuse and the right to mount.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

limited_key s3fs
(umask 077 && echo "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" >password)
if [[ -n "$S3_CA" ]]; then export CURL_CA_BUNDLE=$S3_CA; fi
mkdir mounted

attach() {
    # By default s3fs does not start unless a tenth of the disk is free.
    s3fs s3fs mounted -f -o ensure_diskfree=100 -o "url=$S3_ENDPOINT,use_path_request_style,passwd_file=$PWD/password,tmpdir=$PWD,multipart_size=5" >log 2>&1 &
    daemon=$!
    for _ in $(seq 600); do
        if mountpoint --quiet mounted; then return; fi
        kill -0 "$daemon" 2>/dev/null || break
        sleep 0.1
    done
    fail "not mounted: $(tail -n 5 log)"
}

# s3fs unmounts when it is told to end.
detach() {
    kill -TERM "$daemon" 2>/dev/null || true
    wait "$daemon" || true
}
trap detach EXIT

for number in $(seq 20); do body "tree/$((number % 3))/file $number" "$((number * 100))"; done
body tree/large 30000000
: >tree/empty
attach
cp -r tree mounted/
for root in . mounted; do
    printf changed | dd of="$root/tree/large" bs=1 seek=12000000 conv=notrunc status=none
    echo appended >>"$root/tree/1/file 1"
    mv "$root/tree/2" "$root/tree/renamed"
    rm -r "$root/tree/0"
    ln -s large "$root/tree/link"
    chmod 600 "$root/tree/empty"
done
passed "copy a tree, write in place, append, rename, delete"

detach
attach
same_folders tree mounted/tree
equal "$(stat -c %a mounted/tree/empty) $(readlink mounted/tree/link)" "600 large" "a mode and a link"
passed "the same tree after mounting again"
