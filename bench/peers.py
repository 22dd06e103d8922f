"""Entangle and Garage side by side: starts and stops both in turn, puts the same load on each, and prints medians.

Garage is measured as it comes, and with `metadata_fsync` and `data_fsync`:
only then is a write on the disk when it is acknowledged, as it always is with Entangle.
"""

import argparse
import contextlib
import datetime
import json
import os
import pathlib
import platform
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from harness import processes
from harness.nodes import Cluster, CommandError, credentials, default_binary
from harness.peers import GARAGE
from harness.polling import eventually as until
from harness.ports import free_port

# Both take these; Garage wants ids and secrets of this form.
ACCESS_KEY, SECRET_KEY = "GK" + "e17a" * 6, "e17a" * 16
# Settings of the shell that started this are no part of the measurement.
ENVIRONMENT = processes.environment()
CREDENTIALS = credentials((ACCESS_KEY, SECRET_KEY))
# Names the objects that were written before the measurement.
RUN = 7

# Row, and the options of the load generator.
LOADS = {
    "PUT 1 KiB, 1 client": ["--op", "put", "--size", "1KiB", "--clients", "1"],
    "PUT 1 KiB, 16 clients": ["--op", "put", "--size", "1KiB", "--clients", "16"],
    "PUT 64 KiB, 16 clients": ["--op", "put", "--size", "64KiB", "--clients", "16"],
    "PUT 8 MiB, 4 clients": ["--op", "put", "--size", "8MiB", "--clients", "4"],
    "GET 1 KiB, 16 clients": ["--op", "get", "--size", "1KiB", "--clients", "16", "--objects", "500", "--bucket", "small"],
    "GET 64 KiB, 16 clients": ["--op", "get", "--size", "64KiB", "--clients", "16", "--objects", "200", "--bucket", "middle"],
    "GET 8 MiB, 4 clients": ["--op", "get", "--size", "8MiB", "--clients", "4", "--objects", "16", "--bucket", "large"],
    "list 100,000 keys, 1 client": ["--op", "list", "--size", "100B", "--clients", "1", "--objects", "100000", "--bucket", "many"],
}
FILLED = [row for row in LOADS if not row.startswith("PUT")]


def say(text):
    print(text, file=sys.stderr, flush=True)


class Store:
    """Nodes of one kind in a folder, which may have been used before."""

    api, variables = "s3", {}

    def __init__(self, folder, nodes):
        self.folder, self.nodes, self.processes = folder.resolve(), nodes, []
        folder.mkdir(parents=True, exist_ok=True)
        # Members know each other by their addresses: they are kept with the data.
        known = folder / "ports.json"
        if not known.exists():
            known.write_text(json.dumps([free_port() for _ in range(2 * nodes)]))
        self.ports = json.loads(known.read_text())
        self.is_new = not (folder / "made").exists()

    def run(self, at, command, **variables):
        self.processes.append(processes.spawn(self.folder / f"{at}.log", command, self.variables | variables))

    def __enter__(self):
        try:
            self.start()
            for at in range(self.nodes):
                until(f"node {at} of {self.name} takes writes", lambda: self.load(["--bucket", "first"], at=at))
        except BaseException:
            self.__exit__()
            raise
        (self.folder / "made").touch()
        return self

    def __exit__(self, *_):
        processes.stop(*self.processes)

    def load(self, options, seconds=None, run=None, at=0):
        """All clients ask one node, for so long, or once in all."""
        command = [default_binary(), "bench", "--json", "--api", self.api, "--endpoint", f"http://127.0.0.1:{self.ports[at]}", *options]
        # A listing may take longer than a warm-up and the time behind it: then nothing would be measured.
        command += ["--warm-up", "0.3" if seconds and "list" not in options else "0"]
        command += ["--seconds", str(seconds)] if seconds else ["--requests", "1"]
        command += ["--run", str(run)] if run else []
        done = subprocess.run(command, env={**ENVIRONMENT, **CREDENTIALS}, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CommandError(done.returncode, command, done.stdout, done.stderr)
        report = json.loads(done.stdout)["bench"]
        if report["errors"]:
            say(f"  failed requests: {report['errors']}")
        return report


class Entangle(Store):
    name = "Entangle"
    durable = "every write is flushed at a majority of the nodes before it is acknowledged"
    autopilot = "off"

    @property
    def remote(self):
        return ["--endpoint", f"http://127.0.0.1:{self.ports[0]}"]

    def ask(self, *command):
        return self.cluster.run(*command)

    def new_cluster(self):
        return Cluster(self.folder, keys=(ACCESS_KEY, SECRET_KEY), **self.variables)

    def flags(self, at):
        return []

    def start(self):
        self.cluster = cluster = self.new_cluster()
        try:
            for at in range(self.nodes):
                cluster.ports[f"n{at}"], cluster.mesh_ports[f"n{at}"] = self.ports[at], self.ports[self.nodes + at]
                if self.nodes > 1 and self.is_new:
                    cluster.add_member(f"n{at}", *self.flags(at))
                    if at == 0 and self.autopilot:
                        cluster.run("autopilot", "mode", self.autopilot)
                else:
                    cluster.serve(f"n{at}", *self.flags(at), single=self.nodes == 1)
        finally:
            self.processes = list(cluster.processes.values())


class Garage(Store):
    name = "Garage"
    durable = "as it comes: nothing is flushed before a write is acknowledged"
    fsync = False

    def start(self):
        for at in range(self.nodes):
            home = self.folder / str(at)
            home.mkdir(exist_ok=True)
            rpc = self.ports[self.nodes + at]
            flag = str(self.fsync).lower()
            (home / "garage.toml").write_text(
                f'metadata_dir = "{home}/meta"\ndata_dir = "{home}/data"\ndb_engine = "lmdb"\n'
                f"replication_factor = {self.nodes}\nmetadata_fsync = {flag}\ndata_fsync = {flag}\n"
                f'rpc_bind_addr = "127.0.0.1:{rpc}"\nrpc_public_addr = "127.0.0.1:{rpc}"\nrpc_secret = "{SECRET_KEY}"\n'
                f'[s3_api]\napi_bind_addr = "127.0.0.1:{self.ports[at]}"\ns3_region = "us-east-1"\n'
            )
            self.run(at, [GARAGE, "-c", home / "garage.toml", "server"], RUST_LOG="warn")
        until("Garage answers", lambda: self.ask(0, "status"))
        ids = []
        for at in range(self.nodes):
            until("a node of Garage has an id", lambda: self.ask(at, "node", "id", "-q"))
            ids.append(self.ask(at, "node", "id", "-q").strip())
        for other in ids[1:]:
            until("nodes of Garage are linked", lambda: self.ask(0, "node", "connect", other) or True)
        if self.is_new:
            for one in ids:
                self.ask(0, "layout", "assign", "-z", "here", "-c", "20G", one.split("@")[0])
            self.ask(0, "layout", "apply", "--version", "1")
            until("Garage takes a key", lambda: self.ask(0, "key", "import", "--yes", "-n", "bench", ACCESS_KEY, SECRET_KEY))
            self.ask(0, "key", "allow", "--create-bucket", ACCESS_KEY)
        until("Garage lists", lambda: self.ask(0, "bucket", "list") is not None)

    def ask(self, at, *command):
        command = [GARAGE, "-c", self.folder / str(at) / "garage.toml", *command]
        done = subprocess.run(command, env={**ENVIRONMENT, "RUST_LOG": "warn"}, capture_output=True, text=True, check=False)
        if done.returncode:
            self.said = done.stderr
            raise subprocess.CalledProcessError(done.returncode, command, done.stdout, done.stderr)
        return done.stdout


class GarageFlushed(Garage):
    name = "Garage, fsync"
    durable = "`metadata_fsync = true`, `data_fsync = true`"
    fsync = True


STORES = [Entangle, Garage, GarageFlushed]


def fill(folder, counts):
    """Writes what is read and listed."""
    for nodes in counts:
        for kind in (Entangle, Garage):
            with kind(folder / f"{kind.__name__}-{nodes}", nodes) as store:
                for row in FILLED:
                    began = time.monotonic()
                    store.load(LOADS[row], run=RUN)
                    say(f"  {kind.name}, {nodes} nodes, {row}: ready after {time.monotonic() - began:.0f} s")
        # The same files: to write them with a flush for each takes many minutes.
        shutil.copytree(folder / f"{Garage.__name__}-{nodes}", folder / f"{GarageFlushed.__name__}-{nodes}")
    os.sync()


def measure(folder, counts, rounds, seconds):
    found = {}
    for turn in range(rounds):
        for nodes in counts:
            # Whoever comes first in one round comes later in the next.
            for kind in STORES[turn % 3 :] + STORES[: turn % 3]:
                with kind(folder / f"{kind.__name__}-{nodes}", nodes) as store:
                    for row, options in LOADS.items():
                        report = store.load(options, seconds, RUN if row in FILLED else None)
                        found.setdefault((nodes, row, kind), []).append(report)
                        say(f"  {kind.name}, {nodes} nodes, {row}: {report['per_second']:.1f}/s, p50 {report['p50_us'] / 1000:.2f} ms")
    return found


def cell(row, reports):
    median = lambda name: statistics.median(report[name] for report in reports)
    p50 = f"{median('p50_us') / 1000:,.2f} ms" if median("p50_us") < 100_000 else f"{median('p50_us') / 1000:,.0f} ms"
    if row.startswith("list"):
        return p50
    if "MiB" in row:
        return f"{median('megabytes_per_second'):,.0f} MB/s, {p50}"
    return f"{median('per_second'):,.0f}/s, {p50}"


def rate(row, reports):
    """Requests a second; of one that may take longer than it is measured, by how long it takes."""
    if row.startswith("list"):
        return 1_000_000 / statistics.median(report["p50_us"] for report in reports)
    return statistics.median(report["per_second"] for report in reports)


def print_tables(found, counts):
    for nodes in counts:
        print(f"\n### {'One node' if nodes == 1 else f'{nodes} nodes, all clients at the first'}\n")
        print("| | " + " | ".join(kind.name for kind in STORES) + " | Entangle / the faster Garage |")
        print("| --- |" + " ---: |" * (len(STORES) + 1))
        for row in LOADS:
            rates = {kind: rate(row, found[nodes, row, kind]) for kind in STORES}
            ratio = rates[Entangle] / max(rates[kind] for kind in STORES if kind is not Entangle)
            cells = [cell(row, found[nodes, row, kind]) for kind in STORES]
            print(f"| {row} | " + " | ".join(cells) + f" | {ratio:.2f} |")
    print()
    for kind in STORES:
        print(f"- {kind.name}: {kind.durable}")


def main():
    arguments = argparse.ArgumentParser(prog="bench/run.sh peers", description=__doc__)
    arguments.add_argument("--nodes", default="1,3", help="how many nodes each has: 1, 3, or both in turn")
    arguments.add_argument("--rounds", type=int, default=3)
    arguments.add_argument("--seconds", type=float, default=2.0, help="how long each load is measured")
    arguments.add_argument("--fill", type=pathlib.Path, help="only write what is read and listed, into this folder")
    arguments.add_argument("--from", type=pathlib.Path, dest="filled", help="a folder that --fill has made")
    given = arguments.parse_args()
    counts = [int(one) for one in given.nodes.split(",")]
    if given.fill:
        return fill(given.fill.resolve(), counts)
    folder = given.filled or pathlib.Path(tempfile.mkdtemp(prefix="entangle-peers-"))
    try:
        if not given.filled:
            fill(folder, counts)
        found = measure(folder.resolve(), counts, given.rounds, given.seconds)
    finally:
        if not given.filled:
            shutil.rmtree(folder, ignore_errors=True)
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], capture_output=True, text=True, check=False).stdout.strip()
    version = subprocess.run([GARAGE, "--version"], capture_output=True, text=True, check=False).stdout.strip()
    cpu = "unknown CPU"
    with contextlib.suppress(OSError):
        cpu = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text()).group(1)
    print(f"{datetime.date.today()}, commit {commit or 'unknown'}, {version}, {os.cpu_count()} cores ({cpu}), {platform.release()};")
    print(f"the load generator runs on the same cores; medians of {given.rounds} runs of {given.seconds:g} s, in turn.")
    print_tables(found, counts)


if __name__ == "__main__":
    main()
