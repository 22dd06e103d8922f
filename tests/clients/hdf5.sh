#!/usr/bin/env bash
# HDF5's read-only S3 driver against a node. In HDF5 1.10, it finds the size of a file only as `Content-Length`.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

signed_curl --fail --request PUT "$S3_ENDPOINT/hdf5"
seq 1000 >values.txt
h5import values.txt -dims 1000 -path run/values -type TEXTIN -size 32 -outfile data.h5
# Debian's h5ls 1.10.8 rejects the option --s3-cred before it connects, so the file is public.
signed_curl --fail --header 'x-amz-acl: public-read' --upload-file data.h5 "$S3_ENDPOINT/hdf5/data.h5"

with_system_ca h5ls --vfd=ros3 --recursive --data "$S3_ENDPOINT/hdf5/data.h5" >remote
h5ls --recursive --data data.h5 >local
grep --quiet '^/run/values .*{1000}' remote || fail "no dataset in $(head -c 500 remote)"
same local remote "the groups and the values"
passed "open a file, and read a dataset"
