"""Moves a bucket that release 0.3.0 has written to a second group, and then splits it over three, under load.

The load is the linearizability checker's clients at one node of each group, and boto3 with its default retries at another. Under the
same load, `rclone sync` copies a part of the bucket between the first two groups, with server-side copies.
Exits with 3 if boto3 sees an error, a request takes over 2 s, or a node exceeds its memory. Exits with 1 if an object has changed or a
history is not linearizable.
"""

import argparse
import contextlib
import hashlib
import json
import os
import pathlib
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

import wan
from harness import nodes, processes, signing
from harness.polling import eventually
from support import suite

CLIENTS = pathlib.Path(os.environ.get("CLIENTS_DIR", pathlib.Path.home() / ".cache/entangle-clients"))
# The checker's bucket.
BUCKET = "cluster"
GROUPS = ["root", "second", "third"]
# The load generator begins the name of a folder with its run number, in hexadecimal. rclone copies the first.
RUNS, WRITTEN = (0x1000, 0x1001), "100"
PAUSE_S_MAX = 2
TRANSFERS = 32


class Cluster(nodes.Cluster):
    def __init__(self, folder: pathlib.Path, options: argparse.Namespace) -> None:
        super().__init__(folder, options.old)
        self.options, self.flags = options, ("--memory", f"{options.memory}MiB")

    def members(self, group: str) -> list[str]:
        return [f"{group}-{number}" for number in range(1, self.options.members + 1)]

    def fill(self) -> None:
        for name in self.members("root"):
            self.add_member(name, *self.flags)
        for run, count in zip(RUNS, (self.options.synced, self.options.objects - self.options.synced), strict=True):
            load = ["--op", "put", "--size", "1KiB", "--clients", 256, "--warm-up", 0, "--requests", count]
            self.run("bench", "--bucket", BUCKET, "--run", run, *load)

    def grow(self) -> None:
        """Upgrades the root, and adds the other groups."""
        self.binary = nodes.default_binary()
        for name in self.members("root"):
            self.stop(name)
            self.serve(name, *self.flags)
            self.wait_ready(name)
        self.retry("cluster", "upgrade")
        for group in GROUPS[1:]:
            tokens = self.json("group", "add", group, "--members", self.options.members)["tokens"]
            for name, issued in zip(self.members(group), tokens, strict=True):
                self.serve(name, "--name", name, "--join", issued["token"], *self.flags)
        eventually("all groups are active", lambda: all(group["state"] == "active" for group in self.json("group", "list")["groups"]))
        self.run("location", "add", "second", "--groups", "second")
        self.run("location", "add", "all", "--groups", ",".join(GROUPS), "--shards", len(GROUPS))
        self.run("bucket", "create", "synced", "--location", "second")

    def inventory(self, bucket: str = BUCKET) -> tuple[int, str]:
        """The number of the old release's objects, and a digest of their keys, dates, ETags and sizes."""
        count, digest, query = 0, hashlib.sha256(), {"list-type": "2", "prefix": WRITTEN}
        while True:
            reply = self.request(self.first, "GET", f"/{bucket}{signing.query(query)}")
            if reply.status != 200:
                raise SystemExit(f"a listing returned {reply.status}: {reply.body[:300]!r}")
            count += reply.body.count(b"<Key>")
            digest.update(b"".join(re.findall(rb"<(?:Key|LastModified|ETag|Size)>[^<]*", reply.body)))
            if not (token := re.search(rb"<NextContinuationToken>([^<]*)", reply.body)):
                return count, digest.hexdigest()
            query["continuation-token"] = token[1].decode()

    def client_environment(self) -> dict[str, str]:
        aws = {"AWS_ACCESS_KEY_ID": self.keys[0], "AWS_SECRET_ACCESS_KEY": self.keys[1], "AWS_DEFAULT_REGION": "us-east-1"}
        return self.environment() | aws | {"AWS_CONFIG_FILE": os.devnull, "RCLONE_CONFIG": os.devnull}

    def copy_with_rclone(self) -> None:
        flags = ["--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={self.url(self.first)}", f"--transfers={TRANSFERS}"]
        listing = self.request(self.first, "GET", f"/{BUCKET}?list-type=2&max-keys=1&prefix={RUNS[0]:x}").body
        folder = listing.partition(b"<Key>")[2].partition(b"/")[0].decode()
        subprocess.run(["rclone", "sync", *flags, f":s3:{BUCKET}/{folder}", f":s3:synced/{folder}"], env=self.client_environment(), check=True)

    @contextlib.contextmanager
    def client(self, command: Sequence[object]) -> Iterator[dict[str, Any]]:
        """Runs a program that ends with its standard input. Afterwards, the dictionary holds its report."""
        report: dict[str, Any] = {}
        pipe, words = subprocess.PIPE, list(map(str, command))
        with subprocess.Popen(words, env=self.client_environment(), stdin=pipe, stdout=pipe) as process:
            yield report
            report.update(json.loads(process.communicate()[0]))


def under_load(cluster: Cluster, action: Sequence[str] | None, seed: int) -> tuple[float, dict[str, Any], dict[str, Any]]:
    """Times a command, or rclone. Returns the seconds, and the reports of the checker and of boto3."""
    first, last = ([cluster.url(cluster.members(group)[index]) for group in GROUPS] for index in (0, -1))
    checker = [cluster.options.checker, "--binary", cluster.binary, "--attach", ",".join(first), "--clients", 2, "--seed", seed]
    sdk = [CLIENTS / "bin/python", "-B", wan.HERE / "support/sdk_load.py", BUCKET, *last]
    with cluster.client(checker) as checked, cluster.client(sdk) as seen:
        time.sleep(3)
        began = time.monotonic()
        if action:
            cluster.run(*action)
        else:
            cluster.copy_with_rclone()
        seconds = time.monotonic() - began
    if checked["violations"] or checked["undecided"]:
        raise SystemExit(f"the checker reports: {checked}")
    # The checker expects its keys to be absent at the start.
    while keys := re.findall(rb"<Key>([^<]*)", cluster.request(cluster.first, "GET", f"/{BUCKET}?list-type=2&prefix=g").body):
        for key in keys:
            cluster.request(cluster.first, "DELETE", f"/{BUCKET}/{key.decode()}")
    return seconds, checked, seen


def measure(cluster: Cluster, options: argparse.Namespace) -> bool:
    """Prints the results, and returns whether all limits hold."""
    cluster.fill()
    before = cluster.inventory()
    cluster.grow()
    jobs = {
        "rclone sync": (None, options.synced),
        "move": (["bucket", "move", BUCKET, "--location", "second"], before[0]),
        "split": (["bucket", "split", BUCKET, "--location", "all", "--yes"], before[0] * 2 // 3),
    }
    errors: list[str] = []
    rows, rates, longest_s = [], [], 0.0
    for seed, (name, (action, objects)) in enumerate(jobs.items()):
        seconds, checked, seen = under_load(cluster, action, seed)
        wan.say(f"-- {name}: {seconds:.0f} s, {checked}, {seen}")
        if cluster.inventory() != before or cluster.inventory("synced")[0] != options.synced:
            raise SystemExit(f"the objects are not the same after the {name}")
        rates.append(objects / seconds)
        longest = max(checked["longest_s"], seen["longest_s"])
        figures = [f"{objects:,}", f"{seconds:.0f}", f"{rates[-1]:,.0f}", f"{rates[-1] / rates[0]:.1f}", f"{longest:.2f}"]
        rows.append([name, *figures, f"{checked['calls']:,} ({checked['failed_calls']})", f"{seen['calls']:,} ({seen['retries']})"])
        if action:
            errors, longest_s = errors + seen["errors"], max(longest_s, longest)
    head = ["objects", "s", "objects a second", "times rclone", "longest request, s", "checker's calls (failed)", "boto3's calls (retries)"]
    wan.table(sys.stdout, ["", *head], rows)
    peak = max(processes.resident_mib(process.pid, peak=True) for process in cluster.processes.values())
    print(f"All {before[0]:,} objects kept their key, date, ETag and size, and every history is linearizable.\n")
    checks = {
        f"boto3 sees {len(errors)} errors": not errors,
        f"The longest request takes {longest_s:.2f} s; the limit is {PAUSE_S_MAX} s": longest_s <= PAUSE_S_MAX,
        f"The highest resident memory of a node is {peak:.0f} MiB; `--memory` is {options.memory} MiB": peak <= options.memory,
    }
    for text, holds in checks.items():
        print(f"- {text}: {'pass' if holds else 'FAIL'}")
    return all(checks.values())


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--objects", type=int, default=1_000_000, help="of 1 KiB each")
    parser.add_argument("--synced", type=int, default=20_000, help="how many of them rclone copies")
    parser.add_argument("--members", type=int, default=3, help="of each group")
    parser.add_argument("--memory", type=int, default=1024, help="the budget of each node, in MiB")
    parser.add_argument("--old", type=suite.absolute, help="the build that writes the objects; default: release 0.3.0")
    options = parser.parse_args()
    options.checker = nodes.default_binary().with_name("cluster")
    options.old = options.old or subprocess.check_output(["bash", wan.HERE.parent / "tests/cluster/old-binary.sh", "0.3.0"], text=True).strip()
    print(f"# Move and split a bucket under load\n\n{suite.heading(options, 'rclone')}")
    print(f"Three groups of {options.members}, which share the cores with the clients. One run. rclone has {TRANSFERS} transfers.\n")
    options.folder.mkdir(parents=True, exist_ok=True)
    with processes.workspace(options.folder) as folder, contextlib.closing(Cluster(folder, options)) as cluster:
        sys.exit(0 if measure(cluster, options) else 3)


if __name__ == "__main__":
    main()
