#!/usr/bin/env bash
# What depends on the proxy: the client's address and scheme, virtual hosts, CORS, and signed paths. Only for the schemes with a proxy.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

url=$S3_ENDPOINT/proxied
# expect STATUS WHAT COMMAND...: the proxy alternates between a member and a gateway, so the request is sent twice.
expect() {
    local status=$1 what=$2
    shift 2
    for _ in member gateway; do equal "$("$@" --output response --dump-header headers --write-out '%{http_code}')" "$status" "$what"; done
}

body file 300000
signed_curl --fail --request PUT "$url"
expect 200 "a key with slashes and metadata with a dot" signed_curl --upload-file file --header 'x-amz-meta-a.b_c: 1' "$url/a//b"
expect 200 "reading it" signed_curl "$url/a//b"
same file response "a download"
grep --quiet '^x-amz-meta-a.b_c: 1' headers || fail "the metadata was lost"
for name in ETag Content-Length Content-Type Last-Modified Accept-Ranges x-amz-request-id; do
    grep --quiet "^$name: " headers || fail "no header is spelled $name in $(cat headers)"
done
passed "signed paths and headers, and the spelling of the response"

key=$(head -c 32 /dev/zero | base64)
key_md5=$(head -c 32 /dev/zero | openssl md5 -binary | base64)
sse=x-amz-server-side-encryption-customer
# Older versions of curl sign headers in the wrong order if one name starts with another, so this request is anonymous.
cat >policy <<END
{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"],
 "Resource": "arn:aws:s3:::proxied/*", "Condition": {"Bool": {"aws:SecureTransport": "true"}, "IpAddress": {"aws:SourceIp": "127.0.0.7"}}}}
END
signed_curl --fail --upload-file policy "$url?policy="
expect 200 "SSE-C" curl_checked --interface 127.0.0.7 --upload-file file \
    --header "$sse-algorithm: AES256" --header "$sse-key: $key" --header "$sse-key-md5: $key_md5" "$url/secret"
expect 200 "the allowed address" curl_checked --interface 127.0.0.7 "$url/a//b"
expect 403 "another address" curl_checked --interface 127.0.0.8 "$url/a//b"
forged=(--interface 127.0.0.8 --header 'X-Forwarded-For: 127.0.0.7' --header 'X-Forwarded-Proto: https')
expect 403 "a forged address" curl_checked "${forged[@]}" "$url/a//b"
for upstream in $S3_UPSTREAMS; do expect 403 "a forged address past the proxy" curl_checked "${forged[@]}" "$upstream/proxied/a//b"; done
passed "SSE-C, aws:SecureTransport and aws:SourceIp"

port=${S3_ENDPOINT##*:}
expect 200 "a virtual host" signed_curl --resolve "proxied.s3.test:$port:127.0.0.1" "https://proxied.s3.test:$port/a//b"
expect 400 "an unconfigured domain" signed_curl --request PUT --header 'Host: proxied.s3.other' "$S3_ENDPOINT/folder/"
grep --quiet -- '--s3-domain s3.other' response || fail "no advice in $(cat response)"
passed "virtual hosts"

preflight=(--request OPTIONS --header 'Access-Control-Request-Method: PUT' "$url/a//b")
expect 403 "another origin" curl_checked --header 'Origin: https://other.test' "${preflight[@]}"
expect 200 "a preflight" curl_checked --header 'Origin: https://app.test' "${preflight[@]}"
grep --quiet '^Access-Control-Allow-Origin: https://app.test' headers || fail "no CORS headers in $(cat headers)"
passed "the default CORS rule"
