"""Uses a bucket with MinIO's SDK for Python, including the calls that only MinIO has."""

import io
import os
import random
import urllib.request

from minio import Minio, S3Error
from minio.commonconfig import ComposeSource, SnowballObject, Tags
from minio.deleteobjects import DeleteObject

BUCKET = "minio-py"
PART_LEN = 5 * 1024 * 1024

scheme, host = os.environ["S3_ENDPOINT"].split("://")
client = Minio(host, os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"], secure=scheme == "https")


def read(key, **options):
    return client.get_object(BUCKET, key, **options).read()


def error_code(call):
    try:
        call()
    except S3Error as error:
        return error.code
    return None


assert client.bucket_exists(BUCKET)
tags = Tags.new_object_tags()
tags["stage"] = "raw"
client.put_object(BUCKET, "a b+ü", io.BytesIO(b"small"), 5, "text/plain", metadata={"colour": "blue"}, tags=tags)
assert read("a b+ü") == b"small"

large = random.Random(1).randbytes(PART_LEN + 1000)
client.put_object(BUCKET, "stream", io.BytesIO(large), -1, part_size=PART_LEN)
assert read("stream", offset=PART_LEN - 5, length=10) == large[PART_LEN - 5 : PART_LEN + 5]
client.compose_object(BUCKET, "joined", [ComposeSource(BUCKET, "stream"), ComposeSource(BUCKET, "a b+ü")])
assert read("joined") == large + b"small"
assert urllib.request.urlopen(client.presigned_get_object(BUCKET, "a b+ü"), timeout=60).read() == b"small"

first = next(client.list_objects(BUCKET, include_user_meta=True))
assert first.metadata == {"content-type": "text/plain", "X-Amz-Meta-Colour": "blue"}, first.metadata
assert first.tags == tags, first.tags

if "OTHER_SERVER" not in os.environ:
    archive = [SnowballObject("inner", data=io.BytesIO(b"x"), length=1)]
    assert error_code(lambda: client.upload_snowball_objects(BUCKET, archive)) == "NotImplemented"
    reads = ("s3:ObjectAccessed:*",)
    assert error_code(lambda: next(client.listen_bucket_notification(BUCKET, events=reads))) == "NotImplemented"

keys = [entry.object_name for entry in client.list_objects(BUCKET, recursive=True)]
assert keys == ["a b+ü", "joined", "stream"], keys
assert not list(client.remove_objects(BUCKET, [DeleteObject(key) for key in keys]))
assert error_code(lambda: read("stream")) == "NoSuchKey"
