"""Measures large objects at Entangle and at MinIO in the same layout, both with default durability. Called by large.sh."""

import argparse
import functools
import json
import os
import pathlib
import signal
import subprocess
import sys
from typing import Any

import minio
import peers
import rounds
import wan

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
        self.trust = ["--ca", str(self.certs / "CAs/ca.crt")] if scheme == "https" else []
        if scheme == "https":
            issue_certificate(self.certs)

    def url(self, at: int) -> str:
        return f"{self.scheme}://{self.address}:{self.ports[at]}"

    def ask(self, *command: str | pathlib.Path) -> str:
        environment = peers.ENVIRONMENT | peers.CREDENTIALS
        return subprocess.run([peers.BINARIES / "entangle", *command], env=environment, capture_output=True, text=True, check=True).stdout

    def bench(self, *options: str) -> Any:
        return json.loads(self.ask("bench", "--json", "--warm-up", "0", "--timeout", "300", *self.trust, *options))["bench"]

    def load(self, options: list[str], seconds: float | None = None, run: int | None = None, at: int = 0) -> bool:
        """Whether a node takes a write."""
        return not self.bench("--endpoint", self.url(at), "--requests", "1", *options)["errors"]


class Entangle(Server):
    name = "Entangle"

    def start(self) -> None:
        first, remote = self.folder / "0", ["--endpoint", self.url(0), *self.trust]
        for at in range(self.nodes):
            command = [peers.BINARIES / "entangle", "serve", "--data", self.folder / str(at), "--admin", "off"]
            command += ["--s3", f"{self.address}:{self.ports[at]}"]
            if self.trust:
                command += ["--s3-tls-cert", self.certs / "public.crt", "--s3-tls-key", self.certs / "private.key"]
            if self.disks > 1:
                command += [f"--disk={self.folder}/{at}-disk{disk}" for disk in range(self.disks)]
            mesh = f"127.0.0.1:{self.ports[2 * self.nodes + at]}"
            if at > 0:
                command += ["--name", f"n{at}", "--join", self.ask("cluster", "token", "--data", first).strip(), "--mesh", mesh]
            elif self.nodes > 1:
                self.ask("cluster", "init", "--data", first, "--name", "n0", "--mesh", mesh)
            self.run(at, command, **peers.CREDENTIALS)
            step = ["cluster", "add", f"n{at}"] if at else ["status"]
            peers.until(f"node {at} serves", functools.partial(self.ask, *step, *remote))
        if self.nodes * self.disks > 1:
            # Adding members has raised the cluster version already.
            if self.nodes == 1:
                peers.until("the cluster version is raised", lambda: self.ask("cluster", "upgrade", *remote))
            peers.until("the code is set", lambda: self.ask("bucket", "placement", "s3://", "--members", "--code", "2+2", *remote))


class Minio(Server):
    """With four drives, MinIO's default code is 2+2."""

    name, program = "MinIO", pathlib.Path()

    def start(self) -> None:
        settings = {f"MINIO_{setting}": "off" for setting in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
        # Without MINIO_CI_CD it refuses drives on the root file system.
        settings |= {"MINIO_ROOT_USER": peers.ACCESS_KEY, "MINIO_ROOT_PASSWORD": peers.SECRET_KEY, "MINIO_CI_CD": "on"}
        hosts = [self.url(at) if self.nodes > 1 else "" for at in range(self.nodes)]
        drives = [f"{host}{self.folder}/{at}-disk{disk}" for at, host in enumerate(hosts) for disk in range(self.disks)]
        for at in range(self.nodes):
            self.run(at, [self.program, "server", *drives, "--address", f"{self.address}:{self.ports[at]}", "--certs-dir", self.certs], **settings)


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
                status = pathlib.Path(f"/proc/{store.processes[0].pid}/status").read_text()
                row.append(f"{int(status.split('VmHWM:')[1].split()[0]) // 1024} MiB")
        rows.append(row)
    print("Peak resident memory with `--memory 256MiB`, while 4 clients write and then read 1 GiB. Several disks have a 2+2 code.\n")
    wan.table(sys.stdout, ["Disks", *(f"Objects of {size}" for size in sizes)], rows)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(prog="bench/large.sh", description=__doc__)
    for name in ("binaries", "minio"):
        parser.add_argument(name, type=pathlib.Path, help=argparse.SUPPRESS)
    for name, choices in (("layouts", list(LAYOUTS)), ("schemes", ["http", "https"]), ("sizes", list(SIZES))):
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices)
    parser.add_argument("--address", default=Server.address, help="of this machine; in a container, four MinIO nodes refuse loopback")
    parser.add_argument("--memory", action="store_true", help="measure Entangle's peak memory instead")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="of each measurement; 1 GiB is one request")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", default=wan.FOLDER, help="where the servers keep their data")
    options = parser.parse_args()
    peers.BINARIES, Minio.program = options.binaries.resolve(), options.minio
    Server.address = options.address
    minio.isolate_environment()
    notes = [wan.file_system(options.folder), wan.version(options.minio).split(" (")[0]]
    print(wan.heading(wan.machine() | {"command": " ".join(["bench/large.sh", *sys.argv[3:]]), "peers": notes}))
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
    subprocess.run([peers.BINARIES / "hashes"], check=True)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
