"""Upgrades a cluster of an older release under load, adds a group, and restores the whole cluster from a backup.

    groups_upgrade.py OLD_BINARY NEW_BINARY

Fails if an acknowledged write is missing at any stage, if a receipt of the old release no longer verifies with the policy
of its time, or if the ledger of any group does not verify.
"""

import contextlib
import hashlib
import http.client
import json
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from receipts import (
    ENVIRONMENT,
    TIMEOUT_S,
    CommandError,
    free_udp_address,
    signed,
    wait_until,
)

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
    with tempfile.TemporaryDirectory(prefix="entangle-groups-") as directory:
        cluster = Cluster(old, Path(directory))
        load = Load(cluster)
        try:
            start_old_cluster(cluster, load)
            receipts = save_old_receipts(cluster)
            upgrade(cluster, load, new)
            add_group(cluster, load)
            check_receipts(cluster, receipts, old)
            backed_up = back_up(cluster, load)
            restore(cluster, backed_up, receipts)
        except BaseException:
            for log in sorted(cluster.directory.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
            raise
        finally:
            load.stop()
            cluster.kill_all()


def start_old_cluster(cluster, load):
    cluster.run("cluster", "init", "--data", ROOT[0], "--name", ROOT[0], "--mesh", cluster.mesh(ROOT[0]))
    cluster.serve(ROOT[0])
    for name in ROOT[1:]:
        cluster.serve(name, "--name", name, "--join", cluster.run("cluster", "token", "--data", ROOT[0]).strip())
        cluster.retry("cluster", "add", name)
    cluster.request("PUT", "/old")
    cluster.request("PUT", "/kept")
    load.start("old")
    load.advance("the old release runs")


def save_old_receipts(cluster):
    """Commit and inclusion receipts that the old release itself accepts."""
    cluster.request("PUT", "/kept/included", b"a body", {"x-entangle-wait": "included"})
    cluster.run("ledger", "policy", "--out", "old.policy")
    cluster.run("receipt", "get", "s3://kept/included", "--out", "included.receipt")
    cluster.run("ledger", "prove", "s3://kept/included", "--out", "history.receipt")

    def save_commit_receipt():
        headers, _ = cluster.request("PUT", "/kept/committed", b"a body")
        (cluster.directory / "commit.receipt").write_text(headers["x-entangle-receipt"])
        with contextlib.suppress(CommandError):
            return cluster.json("receipt", "verify", "commit.receipt", "--policy", "old.policy")["level"] == "committed"

    wait_until(save_commit_receipt, "a commit receipt with a quorum")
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
    cluster.request("PUT", "/placed/proved", b"a body")
    cluster.run("receipt", "get", "s3://placed/proved", "--out", "placed.receipt")
    verified = cluster.json("receipt", "verify", "placed.receipt", "--policy", "policies")
    assert verified["group"] == 2, verified
    cluster.run("receipt", "verify", "placed.receipt", "--policy", verified["policy"], binary=old)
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
    cluster.kill_all()
    for name in ROOT + EU:
        shutil.rmtree(cluster.directory / name)
        shutil.rmtree(cluster.directory / f"{name}-keys")

    def restore_group(name, *flags):
        node = ["--data", name, "--name", name, "--mesh", cluster.mesh(name)]
        cluster.run("restore", "--from", "repository", "--policy", "policies", *BACKUP, *node, *flags)
        cluster.serve(name)

    restore_group("new-root")
    token = cluster.run("cluster", "token", "--data", "new-root").strip()
    restore_group("new-eu", "--group", "eu", "--region", "europe", "--join", token)
    check_objects(cluster, objects)
    for bucket in ("old", "placed", "sharded"):
        cluster.request("PUT", f"/{bucket}/after-the-restore", b"a body")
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
        assert cluster.request("GET", path)[1] == body_of(path), f"{path} differs"


def body_of(path):
    """One body in sixteen is too large to be stored inline."""
    digest = hashlib.sha256(path.encode()).digest()
    return digest * (6000 if digest[0] < 16 else 1)


class Load:
    """Writers that send each request to a random node, and again to another if it fails."""

    def __init__(self, cluster):
        self.cluster, self.buckets, self.acknowledged, self.retried = cluster, [], [], 0
        self.stopping, self.threads, self.failure = threading.Event(), [], None

    def start(self, bucket):
        self.buckets.append(bucket)
        self.threads = [threading.Thread(target=self.write, args=[number], daemon=True) for number in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def write(self, writer):
        number = 0
        while not self.stopping.wait(0.02):
            number += 1
            path = f"/{self.buckets[number % len(self.buckets)]}/{writer}-{number}"
            try:
                self.cluster.request("PUT", path, body_of(path), on_retry=self.count_retry)
            except (AssertionError, SystemExit) as error:
                self.failure = error
                return
            self.acknowledged.append(path)

    def count_retry(self):
        self.retried += 1

    def advance(self, what):
        goal = len(self.acknowledged) + WRITES_PER_STEP
        wait_until(lambda: self.failure or len(self.acknowledged) >= goal, f"writes after: {what}")
        assert not self.failure, self.failure
        print(f"{what}: {len(self.acknowledged)} writes so far", flush=True)

    def stop(self):
        self.stopping.set()
        while self.threads:
            self.threads.pop().join()
            assert not self.failure, self.failure


class Cluster:
    """Nodes on loopback ports, which they keep over restarts."""

    def __init__(self, binary, directory):
        self.binary, self.directory = binary, directory
        self.processes, self.meshes, self.addresses, self.serving = {}, {}, {}, []

    def mesh(self, name):
        return self.meshes.setdefault(name, free_udp_address())

    def serve(self, name, *flags):
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = self.addresses.setdefault(name, f"127.0.0.1:{free.getsockname()[1]}")
        command = [self.binary, "serve", "--data", name, "--s3", address, "--mesh", self.mesh(name), "--admin", "off", *flags]
        with open(self.directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, env=ENVIRONMENT, cwd=self.directory, stdout=log, stderr=log)
        wait_until(lambda: self.listens(name), f"the port of {name}")
        self.serving = [*self.serving, address]

    def listens(self, name):
        assert self.processes[name].poll() is None, f"{name} has exited"
        host, port = self.addresses[name].split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def stop(self, name):
        """Clients keep sending requests to the node until it has exited."""
        process = self.processes.pop(name)
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0, f"{name} did not stop cleanly"
        self.serving = [address for address in self.serving if address != self.addresses[name]]

    def kill_all(self):
        self.serving = []
        while self.processes:
            _, process = self.processes.popitem()
            process.kill()
            process.wait()

    def run(self, *arguments, binary=None):
        environment = ENVIRONMENT | ({"ENTANGLE_ENDPOINT": f"http://{self.serving[0]}"} if self.serving else {})
        command = [binary or self.binary, *map(str, arguments)]
        done = subprocess.run(command, env=environment, cwd=self.directory, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CommandError(f"entangle {' '.join(command[1:3])}: {done.stderr}{done.stdout}")
        return done.stdout

    def json(self, *arguments):
        return json.loads(self.run("--json", *arguments))

    def retry(self, *arguments):
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return self.run(*arguments)
            except CommandError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def request(self, method, path, body=b"", headers=None, on_retry=lambda: None):
        """Returns the headers and the body of the response. Only a lost connection or a 503 is retried."""

        def attempt():
            address = random.choice(self.serving)
            with contextlib.suppress(OSError, http.client.HTTPException):
                with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
                    connection.request(method, path, body, signed(method, path, body, {"host": address, **(headers or {})}))
                    response = connection.getresponse()
                    content = response.read()
                assert response.status in (200, 503), f"{method} {path}: {response.status} {content}"
                if response.status == 200:
                    return response.headers, content
            on_retry()
            return None

        return wait_until(attempt, f"{method} {path}")


if __name__ == "__main__":
    main()
