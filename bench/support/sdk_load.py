"""boto3 with its default retries: writes and reads back objects until standard input ends, and prints what it saw as JSON.

    sdk_load.py BUCKET ENDPOINT...
"""

import collections
import concurrent.futures
import json
import random
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore.exceptions import BotoCoreError, ClientError

KEYS = 50
PAUSE_S = 0.02
# One in so many objects is uploaded in parts, and as many are too large for a router to send twice.
RARE = 20


class Application:
    """One thread, with its own keys."""

    def __init__(self, bucket: str, endpoint: str, number: int) -> None:
        self.s3 = boto3.client("s3", endpoint_url=endpoint)
        self.bucket, self.number, self.random = bucket, number, random.Random(number)
        self.counts: collections.Counter[str] = collections.Counter()
        self.errors: list[str] = []
        self.longest_s = 0.0

    def run(self, ending: threading.Event) -> None:
        while not ending.wait(PAUSE_S):
            try:
                self.write_and_read(f"sdk/{self.number}/{self.random.randrange(KEYS)}")
            except (BotoCoreError, ClientError) as error:
                self.errors.append(str(error))

    def write_and_read(self, key: str) -> None:
        kind = self.random.randrange(RARE)
        body = self.random.randbytes(1 << 20 if kind == 0 else 1000)
        if kind == 1:
            upload = self.call(self.s3.create_multipart_upload, Key=key)["UploadId"]
            etag = self.call(self.s3.upload_part, Key=key, UploadId=upload, PartNumber=1, Body=body)["ETag"]
            parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
            self.call(self.s3.complete_multipart_upload, Key=key, UploadId=upload, MultipartUpload=parts)
        else:
            self.call(self.s3.put_object, Key=key, Body=body)
        if self.call(self.s3.get_object, Key=key)["Body"].read() != body:
            self.errors.append(f"{key} is not what was written")

    def call(self, method: Callable[..., Any], **arguments: object) -> Any:
        began = time.monotonic()
        response = method(Bucket=self.bucket, **arguments)
        self.longest_s = max(self.longest_s, time.monotonic() - began)
        self.counts.update(calls=1, retries=response["ResponseMetadata"]["RetryAttempts"])
        return response


def main() -> None:
    applications = [Application(sys.argv[1], endpoint, number) for number, endpoint in enumerate(sys.argv[2:])]
    ending = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(applications)) as pool:
        running = [pool.submit(application.run, ending) for application in applications]
        sys.stdin.read()
        ending.set()
        for future in running:
            future.result()
    result: dict[str, object] = {name: sum(application.counts[name] for application in applications) for name in ("calls", "retries")}
    result["errors"] = [error for application in applications for error in application.errors]
    result["longest_s"] = max(application.longest_s for application in applications)
    print(json.dumps(result))


if __name__ == "__main__":
    main()
