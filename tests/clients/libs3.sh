#!/usr/bin/env bash
# The command `s3` of libs3 against a node. It signs with Version 2, and finds response headers only with Amazon's spelling.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

limited_key libs3
export S3_HOSTNAME=${S3_ENDPOINT#*://} S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
libs3() {
    if [[ -n "$S3_CA" ]]; then with_system_ca s3 "$@"; else s3 --unencrypted "$@"; fi
}

body file 200000
libs3 put libs3/in/file filename=file contentType=text/plain x-amz-meta-job=7 noStatus=1
libs3 get libs3/in/file filename=got
same file got "put and get"
libs3 head libs3/in/file >properties
for line in "Content-Length: 200000" "Content-Type: text/plain" "ETag: \"$(md5 file)\"" "x-amz-meta-job: 7"; do
    grep --quiet --fixed-strings --line-regexp "$line" properties || fail "no '$line' in $(cat properties)"
done
passed "put, get and head"

[[ $(libs3 list libs3 prefix=in/ delimiter=/ maxkeys=5) == *in/file* ]] || fail "the object is not listed"
libs3 delete libs3/in/file
[[ $(libs3 list libs3) != *in/file* ]] || fail "the deleted object is listed"
passed "list and delete"
