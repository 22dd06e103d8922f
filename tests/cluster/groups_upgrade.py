"""Upgrades a cluster of an older release under load, adds a group, and restores the whole cluster from a backup.

    PYTHONPATH=tests python3 tests/cluster/groups_upgrade.py OLD_BINARY NEW_BINARY

Fails if an acknowledged write is missing at any stage, if a receipt of the old release no longer verifies with the policy
of its time, or if the ledger of any group does not verify.
"""

import contextlib
import hashlib
import http.client
import random
import shutil
import sys
import threading
from pathlib import Path

from harness.nodes import CommandError, Program, temporary_cluster
from harness.polling import until

ROOT = ["root-1", "root-2", "root-3"]
EU = ["eu-1", "eu-2", "eu-3"]
WRITERS = 2
# Writes that must be acknowledged between two steps, so that each step happens under load.
WRITES_PER_STEP = 40
BACKUP = ["--key-file", "backup.key"]


def main():
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    old, new = (Path(name).resolve() for name in sys.argv[1:])
    with temporary_cluster(old) as cluster:
        load = Load(cluster)
        try:
            start_old_cluster(cluster, load)
            receipts = save_old_receipts(cluster)
            upgrade(cluster, load, new)
            add_group(cluster, load)
            check_receipts(cluster, receipts, old)
            backed_up = back_up(cluster, load)
            restore(cluster, backed_up, receipts)
        finally:
            load.stop()


def start_old_cluster(cluster, load):
    for name in ROOT:
        cluster.add_member(name)
    request(cluster, "PUT", "/old")
    request(cluster, "PUT", "/kept")
    load.start("old")
    load.advance("the old release runs")


def save_old_receipts(cluster):
    """Commit and inclusion receipts that the old release itself accepts."""
    request(cluster, "PUT", "/kept/included", b"a body", {"x-entangle-wait": "included"})
    cluster.run("ledger", "policy", "--out", "old.policy")
    cluster.run("receipt", "get", "s3://kept/included", "--out", "included.receipt")
    cluster.run("ledger", "prove", "s3://kept/included", "--out", "history.receipt")

    def save_commit_receipt():
        headers = request(cluster, "PUT", "/kept/committed", b"a body").headers
        (cluster.directory / "commit.receipt").write_text(headers["x-entangle-receipt"])
        with contextlib.suppress(CommandError):
            return cluster.json("receipt", "verify", "commit.receipt", "--policy", "old.policy")["level"] == "committed"

    until("a commit receipt has a quorum", save_commit_receipt)
    return ["included.receipt", "history.receipt", "commit.receipt"]


def upgrade(cluster, load, new):
    cluster.binary = new
    for name in ROOT:
        cluster.stop(name)
        cluster.serve(name)
        load.advance(f"{name} is upgraded")
    cluster.retry("cluster", "upgrade")
    load.advance("the cluster version is raised")


def add_group(cluster, load):
    tokens = cluster.run("group", "add", "eu", "--regions", "europe", "--members", len(EU)).split()
    for name, token in zip(EU, tokens, strict=True):
        cluster.serve(name, "--name", name, "--region", "europe", "--join", token)
    cluster.retry("location", "add", "europe", "--groups", "eu")
    cluster.retry("location", "add", "both", "--groups", "root,eu", "--shards", 2)
    for bucket, location in [("placed", "europe"), ("sharded", "both")]:
        cluster.retry("bucket", "create", bucket, "--location", location)
        load.buckets.append(bucket)
        load.advance(f"the bucket {bucket} exists")


def check_receipts(cluster, receipts, old):
    for receipt in receipts:
        cluster.run("receipt", "verify", receipt, "--policy", "old.policy")
    cluster.retry("ledger", "policy", "--from", "old.policy", "--out-dir", "policies")
    shutil.copy(cluster.directory / "commit.receipt", cluster.directory / "upgraded.receipt")
    cluster.run("receipt", "upgrade", "upgraded.receipt", "--policy", "policies")
    request(cluster, "PUT", "/placed/proved", b"a body")
    cluster.run("receipt", "get", "s3://placed/proved", "--out", "placed.receipt")
    verified = cluster.json("receipt", "verify", "placed.receipt", "--policy", "policies")
    assert verified["group"] == 2, verified
    Program(cluster.directory, old).run("receipt", "verify", "placed.receipt", "--policy", verified["policy"])
    check_ledgers(cluster, "policies")
    print("old receipts verify, and the old policy leads to those of both groups")


def check_ledgers(cluster, policy):
    groups = cluster.json("ledger", "verify", "--policy", policy)["groups"]
    assert len(groups) == 2 and all(group["verified"] and group["policy_trusted"] for group in groups), groups


def back_up(cluster, load):
    """Returns the objects that were acknowledged before the backup began."""
    (cluster.directory / "backup.key").write_text(random.randbytes(32).hex())
    before = list(load.acknowledged)
    cluster.run("backup", "--to", "repository", "--group-repository", "eu=in-europe", "--verify", *BACKUP)
    load.stop()
    check_objects(cluster, load.acknowledged)
    print(f"{len(load.acknowledged)} acknowledged writes are intact; {load.retried} requests were sent again")
    return before


def restore(cluster, objects, receipts):
    cluster.kill(*ROOT, *EU)
    for name in ROOT + EU:
        shutil.rmtree(cluster.directory / name)
        shutil.rmtree(cluster.directory / f"{name}-keys")

    def restore_group(name, *flags):
        node = ["--data", name, "--name", name, "--mesh", cluster.mesh(name)]
        cluster.run("restore", "--from", "repository", "--policy", "policies", *BACKUP, *node, *flags)
        cluster.serve(name)

    restore_group("new-root")
    restore_group("new-eu", "--group", "eu", "--region", "europe", "--join", cluster.token())
    check_objects(cluster, objects)
    for bucket in ("old", "placed", "sharded"):
        request(cluster, "PUT", f"/{bucket}/after-the-restore", b"a body")
    check_ledgers(cluster, "new-root-keys/policy")
    # The restored ledger continues the old one, so it proves the old writes too.
    for receipt in ("included.receipt", "placed.receipt"):
        cluster.run("ledger", "policy", "--from", "new-root-keys/policy", "--out-dir", "restored-policies")
        shutil.copy(cluster.directory / receipt, cluster.directory / "upgraded.receipt")
        cluster.run("receipt", "upgrade", "upgraded.receipt", "--policy", "restored-policies")
    for receipt in receipts:
        cluster.run("receipt", "verify", receipt, "--policy", "old.policy")
    print(f"the restored cluster has all {len(objects)} objects from before the backup, and both ledgers verify")


def check_objects(cluster, paths):
    assert {path.split("/")[1] for path in paths} == {"old", "placed", "sharded"}, "a bucket got no writes"
    for path in paths:
        assert request(cluster, "GET", path).body == body_of(path), f"{path} differs"


def body_of(path):
    """One body in sixteen is too large to be stored inline."""
    digest = hashlib.sha256(path.encode()).digest()
    return digest * (6000 if digest[0] < 16 else 1)


class Load:
    """Writers that send each request to a random node, and again to another if it fails."""

    def __init__(self, cluster, pause_s=0.02):
        self.pause_s = pause_s
        self.cluster, self.buckets, self.acknowledged, self.retried = cluster, [], [], 0
        self.stopping, self.threads, self.failure = threading.Event(), [], None

    def start(self, bucket):
        self.buckets.append(bucket)
        self.threads = [threading.Thread(target=self.write, args=[number], daemon=True) for number in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def write(self, writer):
        number = 0
        while not self.stopping.wait(self.pause_s):
            number += 1
            path = f"/{self.buckets[number % len(self.buckets)]}/{writer}-{number}"
            try:
                request(self.cluster, "PUT", path, body_of(path), on_retry=self.count_retry)
            except AssertionError as error:
                self.failure = error
                return
            self.acknowledged.append(path)

    def count_retry(self):
        self.retried += 1

    def advance(self, what):
        goal = len(self.acknowledged) + WRITES_PER_STEP
        until(f"writes succeed after: {what}", lambda: self.failure or len(self.acknowledged) >= goal)
        assert not self.failure, self.failure
        print(f"{what}: {len(self.acknowledged)} writes so far", flush=True)

    def stop(self):
        self.stopping.set()
        while self.threads:
            self.threads.pop().join()
            assert not self.failure, self.failure


def request(cluster, method, path, body=b"", headers=None, on_retry=lambda: None):
    """Asks a random node. Only a lost connection or a 503 is retried."""

    def attempt():
        with contextlib.suppress(OSError, http.client.HTTPException):
            reply = cluster.request(random.choice(list(cluster.processes)), method, path, body, headers)
            assert reply.status in (200, 503), f"{method} {path}: {reply.status} {reply.body}"
            if reply.status == 200:
                return reply
        on_retry()
        return None

    return until(f"{method} {path} succeeds", attempt)


if __name__ == "__main__":
    main()
