"""Clients that run throughout the scenarios, and the plot of what they saw."""

import itertools
import json
import os
import subprocess
import threading
import time
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

BUCKET = "acknowledged"


def s3_client(credentials, endpoint):
    """A client that retries once."""
    return boto3.client(
        "s3",
        endpoint_url=endpoint,
        aws_access_key_id=credentials["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=credentials["AWS_SECRET_ACCESS_KEY"],
        region_name=credentials["AWS_REGION"],
        config=Config(retries={"total_max_attempts": 2, "mode": "standard"}, s3={"addressing_style": "path"}),
    )


class Workload:
    """A writer that retries once, and rounds of the linearizability checker."""

    def __init__(self, credentials, endpoint):
        self.environment = os.environ | credentials | {"AWS_ENDPOINT_URL": endpoint}
        self.s3 = s3_client(credentials, endpoint)
        self.s3.create_bucket(Bucket=BUCKET)
        self.written, self.failures, self.checks, self.latency = [], [], [], 0.0
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=target, daemon=True) for target in (self.write, self.check)]
        for thread in self.threads:
            thread.start()

    @staticmethod
    def body(number):
        """Every tenth body is too large to travel inside its command."""
        return f"{number:08}".encode() * (20_000 if number % 10 == 0 else 10)

    def write(self):
        for number in itertools.count():
            began = time.monotonic()
            try:
                self.s3.put_object(Bucket=BUCKET, Key=str(number), Body=self.body(number))
                self.written.append(number)
            except (BotoCoreError, ClientError) as error:
                self.failures.append(f"{time.strftime('%T')} {error}")
            self.latency = time.monotonic() - began
            if self.stopping.wait(0.4):
                return

    def bench(self, flags, **options):
        return subprocess.Popen(["entangle", "--json", "bench", *flags.split()], env=self.environment, **options)

    def check(self):
        while not self.stopping.is_set():
            flags = "--op get=50,update=50 --objects 3 --clients 3 --rate 6 --seconds 15 --check"
            self.checks.append(json.loads(self.bench(flags, stdout=subprocess.PIPE).communicate()[0]))

    def finish(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        Path("checks.json").write_text(json.dumps(self.checks, indent=1))
        for number in self.written:
            assert self.s3.get_object(Bucket=BUCKET, Key=str(number))["Body"].read() == self.body(number), number
        verdicts = [not check["violations"] for check in self.checks if "violations" in check]
        print(f"{len(self.written)} writes read back; {len(verdicts)} of {len(self.checks)} histories checked")
        assert verdicts and all(verdicts), "a history is not linearizable"
        assert not self.failures, self.failures


def plot(rows, path):
    """One panel for each column of `rows`, over the column `seconds`."""
    columns = [name for name in rows[0] if name != "seconds"]
    end, parts = rows[-1]["seconds"], []
    for index, name in enumerate(columns):
        top, bottom = max(row[name] for row in rows) or 1, 110 * index + 100
        points = " ".join(f"{20 + 760 * row['seconds'] / end:.0f},{bottom - 70 * row[name] / top:.0f}" for row in rows)
        parts.append(f'<text x="20" y="{bottom - 78}">{name}, 0 to {top:.3g}</text>')
        parts.append(f'<path d="M20 {bottom}h760" stroke="#bbb"/><polyline points="{points}" fill="none" stroke="#1f6feb"/>')
    height = 110 * len(columns) + 20
    parts.append(f'<text x="780" y="{height - 10}" text-anchor="end">{end:.0f} s</text>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 800 {height}" font-family="sans-serif" font-size="12">'
    Path(path).write_text("\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"]))
