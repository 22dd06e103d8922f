#!/usr/bin/env bash
# pyarrow 19 with the AWS SDK for C++ 1.11.489. Over HTTPS, that SDK offers HTTP/2 but signs `Transfer-Encoding`.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

limited_key pyarrow
if [[ -n "$S3_CA" ]]; then export SSL_CERT_FILE=$S3_CA; fi
"$CLIENTS_DIR/conda/pyarrow-19.0.1/bin/python" - <<'END'
import os
import random

import pyarrow as pa
from pyarrow import fs, ipc

store = fs.S3FileSystem(
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    endpoint_override=os.environ["S3_ENDPOINT"],
    region="us-east-1",
)
# The larger table has two parts.
for size in (10, 12_000_000):
    table = pa.table({"bytes": [random.Random(size).randbytes(size)]})
    with store.open_output_stream(f"pyarrow/tables/{size}") as file, ipc.new_file(file, table.schema) as writer:
        writer.write_table(table)
    with store.open_input_file(f"pyarrow/tables/{size}") as file:
        assert ipc.open_file(file).read_all() == table
listed = [info.base_name for info in store.get_file_info(fs.FileSelector("pyarrow/tables"))]
assert listed == ["10", "12000000"], listed
END
passed "write, read and list tables"
