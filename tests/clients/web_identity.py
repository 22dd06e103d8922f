"""The checks of web-identity.sh: `web_identity.py CHECK ENDPOINT...`."""

import sys
import urllib.request
from collections.abc import Callable
from functools import partial

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError


def error_code(call: Callable[[], object]) -> str:
    try:
        call()
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "accepted"


def prepare(endpoints: list[str]) -> None:
    s3 = boto3.client("s3", endpoint_url=endpoints[0], region_name="us-east-1")
    s3.create_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="private", Body=b"private")


def confined(endpoints: list[str]) -> None:
    """One session works at every node, inside the role's prefix only."""
    session = boto3.Session()
    assert session.get_credentials().method == "assume-role-with-web-identity"
    for number, endpoint in enumerate(endpoints):
        key = f"uploads/{number}"
        for signature in ("s3v4", "s3"):
            s3 = session.client("s3", endpoint_url=endpoint, config=Config(signature_version=signature))
            s3.put_object(Bucket="photos", Key=key, Body=b"a cat")
            url = s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": key})
            with urllib.request.urlopen(url) as response:
                assert response.read() == b"a cat"
        s3 = session.client("s3", endpoint_url=endpoint)
        assert s3.list_objects_v2(Bucket="photos", Prefix="uploads/")["KeyCount"] == number + 1
        for call in (
            partial(s3.get_object, Bucket="photos", Key="private"),
            partial(s3.put_object, Bucket="photos", Key="private", Body=b""),
            partial(s3.list_objects_v2, Bucket="photos"),
            partial(s3.create_bucket, Bucket="another"),
        ):
            assert error_code(call) == "AccessDenied", call
    assert "assumed-role/uploader/" in session.client("sts").get_caller_identity()["Arn"]


def refused(endpoints: list[str]) -> None:
    """The token gets no session."""
    s3 = boto3.client("s3", endpoint_url=endpoints[0])
    code = error_code(partial(s3.get_object, Bucket="photos", Key="uploads/0"))
    assert code in ("AccessDenied", "InvalidIdentityToken"), code


if __name__ == "__main__":
    {"prepare": prepare, "confined": confined, "refused": refused}[sys.argv[1]](sys.argv[2:])
