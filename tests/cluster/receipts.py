"""Checks that the verifier of an older build accepts the receipts of this build, or refuses them by version.

    receipts.py OLD_BINARY NEW_BINARY

Starts clusters of three and five members of the new build on loopback, collects receipts of each kind, and gives each to
`receipt verify` of both builds. Fails if a kind is missing, if the new build refuses a receipt, or if the old build calls
one forged or damaged.
"""

import base64
import collections
import contextlib
import hashlib
import hmac
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ACCESS_KEY, SECRET_KEY = "RECEIPTTESTKEY", "receipt-test-secret-0123456789"
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "ENTANGLE_ACCESS_KEY": ACCESS_KEY,
    "ENTANGLE_SECRET_KEY": SECRET_KEY,
    "AWS_EC2_METADATA_DISABLED": "true",
}
UNKNOWN_VERSION = re.compile(r"version \d+ is not known to this build")
VERIFICATION_FAILED = 3
SAMPLES = 5
WRITERS = 32
TIMEOUT_S = 90


def main():
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    old, new = (Path(name).resolve() for name in sys.argv[1:])
    verdicts = collections.Counter()
    for members, sources in [(3, [writes, batches, ledger_proofs]), (5, [batches, echo_commits])]:
        with running_cluster(new, members) as cluster:
            for source in sources:
                for kind, receipt in source(cluster):
                    current = verdict(new, cluster.policy, receipt)
                    if current != "accepted":
                        raise SystemExit(f"{members} members, {kind}: the new verifier: {current}")
                    verdicts[members, kind, verdict(old, cluster.policy, receipt)] += 1
            check_forgery_is_refused(old, cluster)
    for (members, kind, result), count in verdicts.items():
        print(f"{members} members  {kind:<44} {count:>3}  {result}")
    if any(result not in ("accepted", "refused by version") for _, _, result in verdicts):
        raise SystemExit("the old verifier refused a valid receipt for another reason than its version")


def verdict(binary, policy, receipt):
    command = [binary, "receipt", "verify", "-", "--policy", policy]
    done = subprocess.run(command, input=receipt, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    if done.returncode == 0:
        return "accepted"
    if done.returncode == VERIFICATION_FAILED and UNKNOWN_VERSION.search(done.stderr):
        return "refused by version"
    return f"REFUSED with exit code {done.returncode}: {done.stderr.strip()}"


def check_forgery_is_refused(old, cluster):
    """Shows that the verdicts mean something: the old verifier notices a changed entry."""
    receipt = cluster.commit_receipt("PUT", "/plain/forged")
    entry = entry_of(receipt)
    forged = base64.b64decode(receipt).replace(entry, entry[:-1] + bytes([entry[-1] ^ 1]))
    result = verdict(old, cluster.policy, base64.b64encode(forged).decode())
    assert result.startswith(f"REFUSED with exit code {VERIFICATION_FAILED}"), f"a forged receipt: {result}"


def writes(cluster):
    """One write of each kind, with its commit receipt and its inclusion receipt."""
    puts = [{"put": {"bucket": "plain", "key": key, "text": key}} for key in ("first", "second")]
    failing = {"compare": [{"bucket": "plain", "key": "absent", "exists": True}], "operations": puts}
    requests = [
        ("put", "PUT", "/plain/key", b"a body", {}, 200),
        ("large put", "PUT", "/plain/large", bytes(1 << 20), {}, 200),
        ("encrypted put", "PUT", "/plain/encrypted", b"a body", {"x-amz-server-side-encryption": "AES256"}, 200),
        ("put with a storage class", "PUT", "/plain/cold", b"a body", {"x-amz-storage-class": "STANDARD_IA"}, 200),
        ("failed condition", "PUT", "/plain/key", b"a body", {"if-none-match": "*"}, 412),
        ("copy", "PUT", "/plain/copy", b"", {"x-amz-copy-source": "/plain/key"}, 200),
        ("delete", "DELETE", "/plain/copy", b"", {}, 204),
        ("transaction", "POST", "/_entangle/v1/txn", json.dumps({"operations": puts}).encode(), {}, 200),
        ("failed transaction", "POST", "/_entangle/v1/txn", json.dumps(failing).encode(), {}, 412),
    ]
    for kind, method, path, body, headers, status in requests:
        yield f"{kind}, commit", cluster.commit_receipt(method, path, body, headers, status)
        receipt = cluster.receipt(method, path, body, headers | {"x-entangle-wait": "included"}, status)
        assert not is_commit(receipt), f"{kind}: no inclusion receipt"
        yield f"{kind}, inclusion", receipt
    for key in ("key", "large", "encrypted", "cold", "second"):
        yield "receipt get", cluster.run("receipt", "get", f"s3://plain/{key}")


def batches(cluster):
    """Puts that shared a proposal and were not its first item. Only puts that queue up at one node share one."""
    found = {}

    def write_concurrently():
        paths = [f"/plain/batched-{time.monotonic_ns()}-{number}" for number in range(8 * WRITERS)]
        with ThreadPoolExecutor(WRITERS) as pool:
            for path, receipt in zip(paths, pool.map(lambda path: cluster.receipt("PUT", path), paths), strict=True):
                if is_commit(receipt) and any(entry_of(receipt)[32:36]):
                    found[path] = receipt
        return len(found) >= SAMPLES

    wait_until(write_concurrently, "a put that is a later item of a batch")
    for path, receipt in list(found.items())[:SAMPLES]:
        yield "later item of a batch, commit", receipt
        yield "later item of a batch, inclusion", cluster.run("receipt", "get", f"s3:/{path}")


def ledger_proofs(cluster):
    """Commands without a receipt header, object histories, and the proof of one entry of each kind and outcome."""
    cluster.run("roles", "add", "reader", "--allow", "read:s3://plain")
    cluster.run("keys", "add", "SECONDKEY", "--allow", "read:s3://plain")
    cluster.run("bucket", "quota", "plain", "--size", "1GiB")
    cluster.run("erase", "s3://plain/cold", "--no-wait")
    for key in ("key", "second"):
        yield "history of an object", cluster.run("ledger", "prove", f"s3://plain/{key}")
    entries = json.loads(cluster.run("ledger", "log", "--json", "--limit", "1000"))["entries"]
    for (kind, _), order in {(entry["kind"], entry["outcome"]): entry["order"] for entry in entries}.items():
        yield f"proof of an entry: {kind}", cluster.run("ledger", "prove", order)


def echo_commits(cluster):
    """Three of five members are no fast quorum, so a write that avoids the slow path was decided by echoes."""
    assert cluster.status()["faults"] == 2, "echo commit needs a cluster that tolerates two failures"
    for process in cluster.processes[3:]:
        process.kill()
        process.wait()

    def echo_commit():
        before = cluster.status()["counters"]["writes"]
        receipt = cluster.commit_receipt("PUT", "/plain/echoed")
        after = cluster.status()["counters"]["writes"]
        return receipt if after["count"] > before["count"] and after["slow"] == before["slow"] else None

    for _ in range(SAMPLES):
        yield "echo commit, commit", wait_until(echo_commit, "an echo commit")
        yield "echo commit, inclusion", cluster.run("receipt", "get", "s3://plain/echoed")


def is_commit(receipt):
    """A commit receipt begins with the CBOR of `[version, [0, [[entry, ...` (docs/formats/receipt.md)."""
    return base64.b64decode(receipt)[3] == 0


def entry_of(commit_receipt):
    raw = base64.b64decode(commit_receipt)
    assert raw[6:8] == b"\x58\x80", "the entry is not where docs/formats/receipt.md puts it"
    return raw[8:136]


@contextlib.contextmanager
def running_cluster(binary, members):
    with tempfile.TemporaryDirectory(prefix="entangle-receipts-") as directory:
        cluster = Cluster(binary, Path(directory))
        try:
            cluster.start(members)
            yield cluster
        except BaseException:
            for log in sorted(cluster.directory.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-5:], sep="\n", file=sys.stderr)
            raise
        finally:
            for process in cluster.processes:
                process.kill()
                process.wait()


class Cluster:
    """Members on free loopback ports. All requests go to the first."""

    def __init__(self, binary, directory):
        self.binary, self.directory, self.policy = binary, directory, directory / "policy"
        self.processes, self.address = [], None

    def start(self, members):
        """A membership change raises the cluster version, so every feature of the build is on."""
        self.run("cluster", "init", "--data", "n0", "--name", "n0", "--mesh", free_udp_address())
        self.address = self.serve("n0")
        for name in (f"n{number}" for number in range(1, members)):
            token = self.run("cluster", "token", "--data", "n0").strip()
            self.serve(name, "--name", name, "--mesh", free_udp_address(), "--join", token)
            self.retry("cluster", "add", name)
        self.receipt("PUT", "/plain", headers={"x-entangle-wait": "included"})
        self.run("ledger", "policy", "--out", self.policy)

    def serve(self, name, *flags):
        """Returns the node's S3 address."""
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        command = [self.binary, "serve", "--data", name, "--s3", address, "--admin", "off", *flags]
        with open(self.directory / f"{name}.log", "wb") as log:
            process = subprocess.Popen(command, env=ENVIRONMENT, cwd=self.directory, stdout=log, stderr=log)
        self.processes.append(process)
        return address

    def run(self, *arguments):
        environment = ENVIRONMENT | ({"ENTANGLE_ENDPOINT": f"http://{self.address}"} if self.address else {})
        command = [self.binary, *arguments]
        done = subprocess.run(command, env=environment, cwd=self.directory, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CommandError(f"entangle {' '.join(map(str, arguments))}: {done.stderr}{done.stdout}")
        return done.stdout

    def retry(self, *arguments):
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return self.run(*arguments)
            except CommandError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    def status(self):
        return json.loads(self.run("status", "--json"))["status"]

    def commit_receipt(self, *request):
        """Repeats the request, because a node that has too few signatures in time returns an inclusion receipt."""
        return wait_until(lambda: is_commit(receipt := self.receipt(*request)) and receipt, "a commit receipt")

    def receipt(self, method, path, body=b"", headers=None, status=200):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, signed(method, path, body, {"host": self.address, **(headers or {})}))
            response = connection.getresponse()
            assert response.status == status, f"{method} {path}: {response.status} {response.read()}"
            response.read()
            return response.getheader("x-entangle-receipt") or sys.exit(f"{method} {path}: no receipt")


class CommandError(Exception):
    pass


def signed(method, path, body, headers):
    """The headers with a Signature Version 4."""
    now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    headers = dict(sorted({**headers, "x-amz-content-sha256": digest, "x-amz-date": now}.items()))
    names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
    request = hashlib.sha256(f"{method}\n{path}\n\n{lines}\n{names}\n{digest}".encode()).hexdigest()
    key = f"AWS4{SECRET_KEY}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    signature = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {signature}"}


def free_udp_address():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{free.getsockname()[1]}"


def wait_until(attempt, what):
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting for {what}")
        time.sleep(0.1)
    return result


if __name__ == "__main__":
    main()
