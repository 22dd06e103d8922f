"""Clients that run throughout the scenarios, and the plot of what they saw."""

import concurrent.futures
import itertools
import json
import os
import subprocess
import threading
import time
from pathlib import Path

import boto3
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

BUCKET = "acknowledged"
ROUNDS_PER_SECOND = 20
ROUNDS_IN_FLIGHT_MAX = 64


def s3_client(credentials, endpoint=None, ca=None):
    """A client without retries."""
    return boto3.client(
        "s3",
        endpoint_url=endpoint or credentials["AWS_ENDPOINT_URL"],
        aws_access_key_id=credentials["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=credentials["AWS_SECRET_ACCESS_KEY"],
        region_name=credentials["AWS_REGION"],
        verify=ca,
        config=Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"}, signature_version="s3v4"),
    )


class Workload:
    """Writes an object and reads it back 20 times a second, without retries, and runs the linearizability checker."""

    def __init__(self, credentials, endpoint):
        self.endpoint, self.environment = endpoint, os.environ | credentials | {"AWS_ENDPOINT_URL": endpoint}
        self.s3 = s3_client(credentials, endpoint)
        self.s3.create_bucket(Bucket=BUCKET)
        key = Credentials(credentials["AWS_ACCESS_KEY_ID"], credentials["AWS_SECRET_ACCESS_KEY"])
        self.signer = S3SigV4Auth(key, "s3", credentials["AWS_REGION"])
        # boto3 would take several times the CPU. This is the connection pool that it uses.
        self.pool = urllib3.PoolManager(maxsize=ROUNDS_IN_FLIGHT_MAX, retries=False, timeout=60)
        self.written, self.outcomes, self.checks, self.latency = [], [], [], 0.0
        self.run, self.stopping = os.urandom(4).hex(), threading.Event()
        self.threads = [threading.Thread(target=target, daemon=True) for target in (self.pace, self.check)]
        for thread in self.threads:
            thread.start()

    @staticmethod
    def body(number):
        """Every twentieth body is too large to travel inside its command."""
        return f"{number:08}".encode() * (20_000 if number % 20 == 0 else 10)

    def request(self, method, number, body=b""):
        request = AWSRequest(method, f"{self.endpoint}/{BUCKET}/{self.run}/{number}", data=body)
        self.signer.add_auth(request)
        # Most connections are kept alive. Some are closed, so that new gateways get their share.
        headers = dict(request.headers) | ({"Connection": "close"} if number % 7 == 0 else {})
        response = self.pool.request(method, request.url, body=body, headers=headers)
        if response.status != 200:
            raise OSError(f"{method} {response.status} {response.data.decode()}")
        return response.data

    def round(self, number):
        began, failure = time.monotonic(), None
        try:
            self.request("PUT", number, self.body(number))
            self.written.append(number)
            self.latency = time.monotonic() - began
            if self.request("GET", number) != self.body(number):
                failure = "GET returned another body"
        except (OSError, urllib3.exceptions.HTTPError) as error:
            failure = f"{time.strftime('%T')} {error}"
        self.outcomes.append((time.monotonic() - began, failure))

    def pace(self):
        """Skips a round while the maximum is in flight. A round that hangs fails by its timeout."""
        began, slots = time.monotonic(), threading.Semaphore(ROUNDS_IN_FLIGHT_MAX)
        with concurrent.futures.ThreadPoolExecutor(ROUNDS_IN_FLIGHT_MAX) as rounds:
            for number in itertools.count():
                if self.stopping.wait(began + number / ROUNDS_PER_SECOND - time.monotonic()):
                    return
                if slots.acquire(blocking=False):
                    rounds.submit(self.round, number).add_done_callback(lambda _: slots.release())

    def take_failures(self):
        """Prints the outcomes since the last call, and returns the failures among them."""
        outcomes = [self.outcomes.pop(0) for _ in range(len(self.outcomes))]
        failures = [failure for _, failure in outcomes if failure]
        slowest = max((seconds for seconds, _ in outcomes), default=0)
        print(f"{len(outcomes)} writes with reads, {len(failures)} failed, slowest {slowest:.1f} s", *failures[:10], sep="\n  ", flush=True)
        return failures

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
        failures = self.take_failures()
        with concurrent.futures.ThreadPoolExecutor(8) as readers:
            intact = readers.map(lambda number: self.request("GET", number) == self.body(number), self.written)
            assert all(intact), "an acknowledged write has another body"
        verdicts = [not check["violations"] for check in self.checks if "violations" in check]
        print(f"{len(self.written)} writes read back; {len(verdicts)} of {len(self.checks)} histories checked")
        assert verdicts and all(verdicts), "a history is not linearizable"
        assert not failures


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
