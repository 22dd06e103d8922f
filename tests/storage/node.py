"""A real node on free loopback ports, and a minimal S3 client, for the tests of this directory."""

import hashlib
import hmac
import http.client
import json
import os
import subprocess
import time
from pathlib import Path

ACCESS_KEY, SECRET_KEY = "operator", "operator-secret-1"
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "ENTANGLE_ACCESS_KEY": ACCESS_KEY,
    "ENTANGLE_SECRET_KEY": SECRET_KEY,
    "AWS_EC2_METADATA_DISABLED": "true",
}


class Node:
    """Runs `entangle serve` until the `with` block ends, and then kills it."""

    def __init__(self, binary, data, *flags, **process):
        command = [binary, "serve", "--json", "--data", data, "--s3", "127.0.0.1:0", "--admin", "off", "--log", "error"]
        self.process = subprocess.Popen([*command, *flags], env=ENVIRONMENT, stdout=subprocess.PIPE, **process)
        line = self.process.stdout.readline()
        assert line.startswith(b"{") and json.loads(line)["ok"], f"no start: {line + self.process.stdout.read()}"
        self.port = int(json.loads(line)["s3"].rsplit(":", 1)[1])
        self.connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=90)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def headers(self, method, path):
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
        request = hashlib.sha256(f"{method}\n{path}\n\n{lines}\n{names}\nUNSIGNED-PAYLOAD".encode()).hexdigest()
        key = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        signature = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        return {**headers, "authorization": f"AWS4-HMAC-SHA256 {signature}"}

    def send(self, method, path, body=b""):
        self.connection.request(method, path, body, self.headers(method, path))
        response = self.connection.getresponse()
        return response.status, response.read()

    def peak_mib(self):
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) >> 10


def wait_until(condition, seconds, what):
    """Returns the seconds that it took."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < seconds, what
        time.sleep(1)
    return round(time.monotonic() - began)
