#!/usr/bin/env bash
# The AWS CLI and rclone read a bucket snapshot through its alias, and their copies pass the offline verification.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

export AWS_ENDPOINT_URL=$S3_ENDPOINT AWS_DEFAULT_REGION=us-east-1 AWS_CONFIG_FILE=$PWD/config AWS_PAGER=
export AWS_SHARED_CREDENTIALS_FILE=/dev/null
printf '[default]\ns3 =\n    addressing_style = path\n' >config
cat >rclone.conf <<END
[node]
type = s3
provider = Other
access_key_id = $AWS_ACCESS_KEY_ID
secret_access_key = $AWS_SECRET_ACCESS_KEY
region = us-east-1
endpoint = $S3_ENDPOINT
force_path_style = true
END
aws() { command aws ${S3_CA:+--ca-bundle "$S3_CA"} "$@"; }
rc() { rclone --config rclone.conf --retries 1 ${S3_CA:+--ca-cert "$S3_CA"} "$@"; }
admin() { "$NODE_BINARY" "$@" --endpoint "$S3_ADMIN_ENDPOINT" ${S3_CA:+--ca "$S3_CA"} >/dev/null; }
bucket=snapshots
alias=$bucket--v1-s3alias

aws s3 mb "s3://$bucket" >/dev/null
for size in 0 1000 200000 9000000; do body "set/sizes/$size" "$size"; done
body "set/a b+ü%.txt" 10
aws s3 sync --quiet set "s3://$bucket"
admin snapshot create "s3://$bucket" v1
aws s3 rm --quiet --recursive "s3://$bucket"
aws s3 cp --quiet config "s3://$bucket/later"

aws s3 sync --quiet "s3://$alias" by-aws
same_folders set by-aws
equal "$(aws s3 ls "s3://$alias/" | awk '{print $NF}' | tr '\n' ' ')" "sizes/ b+ü%.txt " "a listing with a delimiter"
refused MethodNotAllowed aws s3 cp config "s3://$alias/config"
refused NoSuchBucket aws s3 ls "s3://$bucket--v2-s3alias"
passed "aws s3 sync from an alias"

rc sync "node:$alias" by-rclone
same_folders set by-rclone
rc check --quiet set "node:$alias"
passed "rclone sync and check"

admin snapshot seal "s3://$bucket" v1
admin ledger policy --out policy
"$NODE_BINARY" snapshot export "s3://$bucket" v1 proof --proof-only ${S3_CA:+--ca "$S3_CA"} >/dev/null
for copy in by-aws by-rclone; do "$NODE_BINARY" snapshot verify $copy --proof proof --policy policy >/dev/null; done
touch by-aws/extra
refused extra "$NODE_BINARY" snapshot verify by-aws --proof proof --policy policy
passed "both copies are verified offline"

aws s3 cp --quiet "s3://$alias/sizes/9000000" "s3://$bucket/copied"
aws s3 cp --quiet "s3://$bucket/copied" copied
same set/sizes/9000000 copied "a copy from the alias, in parts"
admin snapshot rollback "s3://$bucket" v1 --yes
aws s3 sync --quiet "s3://$bucket" rolled-back
same_folders set rolled-back
passed "a copy from an alias, and a rollback"
