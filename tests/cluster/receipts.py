"""Checks that the verifier of an older build accepts the receipts of this build, or refuses them by version.

    PYTHONPATH=tests python3 tests/cluster/receipts.py OLD_BINARY NEW_BINARY

Starts clusters of three and five members of the new build on loopback, collects receipts of each kind, and gives each to
`receipt verify` of both builds. Fails if a kind is missing, if the new build refuses a receipt, or if the old build calls
one forged or damaged.
"""

import base64
import collections
import contextlib
import json
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import nodes, processes
from harness.polling import until

UNKNOWN_VERSION = re.compile(r"version \d+ is not known to this build")
VERIFICATION_FAILED = 3
SAMPLES = 5
WRITERS = 32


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
    done = subprocess.run(command, input=receipt, env=processes.environment(), capture_output=True, text=True, check=False)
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

    until("a put is a later item of a batch", write_concurrently)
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
    cluster.kill("n3", "n4")

    def echo_commit():
        before = cluster.status()["counters"]["writes"]
        receipt = cluster.commit_receipt("PUT", "/plain/echoed")
        after = cluster.status()["counters"]["writes"]
        return receipt if after["count"] > before["count"] and after["slow"] == before["slow"] else None

    for _ in range(SAMPLES):
        yield "echo commit, commit", until("echoes commit a write", echo_commit)
        yield "echo commit, inclusion", cluster.run("receipt", "get", "s3://plain/echoed")


def is_commit(receipt):
    """A commit receipt begins with the CBOR of `[version, [0, [[entry, ...` (docs/internals/formats/receipt.md)."""
    return base64.b64decode(receipt)[3] == 0


def entry_of(commit_receipt):
    raw = base64.b64decode(commit_receipt)
    assert raw[6:8] == b"\x58\x80", "the entry is not where docs/internals/formats/receipt.md puts it"
    return raw[8:136]


@contextlib.contextmanager
def running_cluster(binary, members):
    """A membership change raises the cluster version, so every feature of the build is on."""
    with processes.workspace() as directory, contextlib.closing(Cluster(directory, binary)) as cluster:
        for number in range(members):
            cluster.add_member(f"n{number}")
        cluster.receipt("PUT", "/plain", headers={"x-entangle-wait": "included"})
        cluster.run("ledger", "policy", "--out", cluster.policy)
        yield cluster


class Cluster(nodes.Cluster):
    """Collects receipts from the first member."""

    @property
    def policy(self):
        return self.directory / "policy"

    def status(self):
        return self.json("status")["status"]

    def commit_receipt(self, *request):
        """Repeats the request, because a node that has too few signatures in time returns an inclusion receipt."""
        return until("a write gets a commit receipt", lambda: is_commit(receipt := self.receipt(*request)) and receipt)

    def receipt(self, method, path, body=b"", headers=None, status=200):
        reply = self.request(self.first, method, path, body, headers)
        assert reply.status == status, f"{method} {path}: {reply.status} {reply.body}"
        return reply.headers["x-entangle-receipt"] or sys.exit(f"{method} {path}: no receipt")


if __name__ == "__main__":
    main()
