"""Measures large objects at Entangle and at MinIO in the same layout, both with default durability.

Layouts: `disk` is one node with one disk, `disks` one node with four and a 2+2 code, `nodes` four nodes with a 2+2 code.
The disks are directories under --folder. Needs openssl.
"""

import argparse
import functools
import os
import pathlib
import subprocess
import sys
from typing import Any

import peers
import wan
from harness import processes
from harness.nodes import Cluster, Program, default_binary
from harness.peers import MINIO, minio
from support import rounds, stores, suite

# Nodes, disks of each, and a description.
LAYOUTS = {"disk": (1, 1, "1 node, 1 disk"), "disks": (1, 4, "1 node, 4 disks, 2+2"), "nodes": (4, 1, "4 nodes, 2+2")}
# Bytes, clients, and the objects that are read.
SIZES = {"1MiB": (1 << 20, 4, 128), "8MiB": (8 << 20, 4, 16), "1GiB": (1 << 30, 1, 1)}


class Server(peers.Store):
    """A store in one layout. Clients are spread over its nodes."""

    address = "127.0.0.1"

    def __init__(self, folder: pathlib.Path, nodes: int, disks: int, scheme: str) -> None:
        super().__init__(folder, nodes)
        self.disks, self.scheme, self.certs = disks, scheme, folder / "certs"
        self.trust = {"ENTANGLE_CA": str(self.certs / "CAs/ca.crt")} if scheme == "https" else {}
        if scheme == "https":
            issue_certificate(self.certs)

    def url(self, at: int) -> str:
        return f"{self.scheme}://{self.address}:{self.ports[at]}"

    def bench(self, *options: str) -> Any:
        program = Program(self.folder, keys=stores.account(self).keys, **self.trust)
        return program.json("bench", "--warm-up", "0", "--timeout", "300", *options)["bench"]

    def load(self, options: list[str], seconds: float | None = None, run: int | None = None, at: int = 0) -> bool:
        """Whether a node takes a write."""
        return not self.bench("--endpoint", self.url(at), "--requests", "1", *options)["errors"]


class Entangle(Server, stores.Defaults):
    name = "Entangle"

    def new_cluster(self) -> Cluster:
        cluster = super().new_cluster()
        cluster.scheme, cluster.host = self.scheme, self.address
        cluster.variables |= self.trust
        return cluster

    def flags(self, at: int) -> list[str]:
        tls = [f"--s3-tls-cert={self.certs}/public.crt", f"--s3-tls-key={self.certs}/private.key"] if self.trust else []
        return tls + [f"--disk={self.folder}/{at}-disk{disk}" for disk in range(self.disks) if self.disks > 1]

    def start(self) -> None:
        super().start()
        if self.nodes * self.disks > 1:
            # Adding members has raised the cluster version already.
            if self.nodes == 1:
                self.cluster.retry("cluster", "upgrade")
            self.cluster.retry("bucket", "placement", "s3://", "--members", "--code", "2+2")


class Minio(Server):
    """With four drives, MinIO's default code is 2+2."""

    name = "MinIO"

    def start(self) -> None:
        hosts = [self.url(at) if self.nodes > 1 else "" for at in range(self.nodes)]
        drives = [f"{host}{self.folder}/{at}-disk{disk}" for at, host in enumerate(hosts) for disk in range(self.disks)]
        for at in range(self.nodes):
            # Without MINIO_CI_CD it refuses drives on the root file system.
            command, variables = minio(stores.account(self, at), drives, self.certs, self.address, MINIO_CI_CD="on")
            self.run(at, command, **variables)


STORES = {"Entangle": Entangle, "MinIO": Minio}


def issue_certificate(folder: pathlib.Path) -> None:
    """Makes a CA and a certificate for the servers' address, under the names that MinIO expects."""
    (folder / "CAs").mkdir(parents=True)
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1"]
    authority = ["-subj", "/CN=benchmark", "-keyout", "ca.key", "-out", "CAs/ca.crt"]
    server = ["-subj", "/CN=server", "-keyout", "private.key", "-out", "public.crt", "-CA", "CAs/ca.crt", "-CAkey", "ca.key"]
    server += ["-addext", f"subjectAltName=IP:{Server.address}", "-addext", "basicConstraints=CA:FALSE"]
    for options in (authority, server):
        subprocess.run(request + options, cwd=folder, check=True, capture_output=True)


def measure(name: str, layout: str, scheme: str, options: argparse.Namespace) -> rounds.Figures:
    nodes, disks, _ = LAYOUTS[layout]
    figures = {}
    with rounds.local_cluster(functools.partial(STORES[name], disks=disks, scheme=scheme), nodes, options.folder) as store:
        for size in options.sizes:
            length, clients, objects = SIZES[size]
            load = [f"--at=here={store.url(at)}" for at in range(min(nodes, clients))]
            load += ["--size", size, "--clients", str(clients), "--objects", str(objects), "--bucket", size.lower(), "--run", "7"]
            amount = ["--seconds", str(options.seconds)] if clients > 1 else ["--requests", "1"]
            for op in ("put", "get"):
                if op == "get":
                    # Writes the objects, and reads them into the page cache of a server that uses it.
                    store.bench(*load, "--op", op, "--requests", str(3 * objects if clients > 1 else 1))
                os.sync()
                before = rounds.cpu_us(store.processes)
                report = store.bench(*load, "--op", op, *amount)
                if report["errors"]:
                    raise SystemExit(f"failed requests: {report['errors']}")
                row = f"{op.upper()} {size}"
                figures[row] = report["megabytes_per_second"]
                figures[f"{row} CPU"] = sum(rounds.cpu_us_since(before, store.processes)) * 1000 / (report["requests"] * length)
    return figures


def memory(options: argparse.Namespace) -> None:
    """Prints the peak memory of one node with the smallest budget, by disks and object size."""
    peers.Store.variables = {"ENTANGLE_MEMORY": "256MiB"}
    sizes, rows = {"8MiB": 128, "256MiB": 4}, []
    for disks in (1, 4, 24):
        row = [str(disks)]
        for size, requests in sizes.items():
            with rounds.local_cluster(functools.partial(Entangle, disks=disks, scheme="http"), 1, options.folder) as store:
                for op in ("put", "get"):
                    load = ["--op", op, "--size", size, "--clients", "4", "--objects", "1", "--requests", str(requests)]
                    if errors := store.bench("--endpoint", store.url(0), *load)["errors"]:
                        raise SystemExit(f"failed requests: {errors}")
                row.append(f"{int(processes.resident_mib(store.processes[0].pid, peak=True))} MiB")
        rows.append(row)
    print("Peak resident memory with `--memory 256MiB`, while 4 clients write and then read 1 GiB. Several disks have a 2+2 code.\n")
    wan.table(sys.stdout, ["Disks", *(f"Objects of {size}" for size in sizes)], rows)


def main() -> None:
    parser = suite.parser(__doc__, rounds=3)
    for name, choices in (("layouts", list(LAYOUTS)), ("schemes", ["http", "https"]), ("sizes", list(SIZES))):
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices)
    parser.add_argument("--address", default=Server.address, help="of this machine; in a container, four MinIO nodes refuse loopback")
    parser.add_argument("--memory", action="store_true", help="measure Entangle's peak memory instead")
    parser.add_argument("--seconds", type=float, default=3, help="of each measurement; 1 GiB is one request")
    options = parser.parse_args()
    Server.address = options.address
    print(suite.heading(options, MINIO))
    if options.memory:
        return memory(options)
    print(f"MB/s and the servers' CPU seconds per GB: medians of {options.rounds} rounds. Ratios of throughput are per round.\n")
    missing: list[str] = []
    rows = []
    for layout in options.layouts:
        for scheme in options.schemes:
            found = rounds.alternate(STORES, options.rounds, functools.partial(measure, layout=layout, scheme=scheme, options=options), missing)
            for row in (f"{op} {size}" for op in ("PUT", "GET") for size in options.sizes if len(found) == len(STORES)):
                speeds = [rounds.median(runs, row) for runs in found.values()]
                costs = [rounds.median(runs, f"{row} CPU", ".2f") for runs in found.values()]
                rows.append([LAYOUTS[layout][2], scheme.upper(), row, *speeds, rounds.ratio(found["Entangle"], found["MinIO"], row), *costs])
    wan.table(sys.stdout, ["Layout", "Scheme", "Load", *STORES, "Entangle / MinIO", *(f"{name}, CPU" for name in STORES)], rows)
    sys.stdout.flush()
    if (hashes := default_binary().with_name("hashes")).exists():
        subprocess.run([hashes], check=True)
    else:
        wan.say(f"SKIPPED: the cost of each hash, which needs {hashes}")
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
