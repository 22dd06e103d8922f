"""Compares the upkeep of a small and a large store: CPU time and system calls while idle, and while 200 objects are deleted.

Each tiny object has a chunk file, and stands for a chunk of 4 MiB. Both clusters run at the same time. `strace` slows a node
down, so each phase runs twice: once for the CPU time and once for the system calls. Exits with 3 if a figure grows more than 1.5 times.
"""

import argparse
import base64
import contextlib
import hashlib
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import wan
from harness import nodes, processes
from harness.polling import until
from support import suite

GROWTH_MAX = 1.5
DELETED = 200
# Long enough for the release delay and two sweeps.
DELETION_SECONDS = 20
REPAIR_INTERVAL_SECONDS = 300

Meter = Callable[[nodes.Cluster], contextlib.AbstractContextManager[list[float]]]


def fill(cluster: nodes.Cluster, objects: int, options: argparse.Namespace) -> None:
    interval = f"{max(1, REPAIR_INTERVAL_SECONDS // options.speed)}s"
    for number in range(options.members):
        cluster.add_member(f"n{number}", "--repair-grace", "2s", "--repair-interval", interval)
    until("the bucket exists", lambda: cluster.request(cluster.first, "PUT", "/media").status == 200)
    cluster.run("bucket", "inline-limit", "media", "0")
    cluster.run("bench", "--size", 100, "--requests", objects, "--warm-up", 0, "--clients", 64, "--bucket", "media")


def chunk_files(cluster: nodes.Cluster) -> int:
    return sum(1 for _ in cluster.directory.glob("n*/vault/??/*"))


def delete(cluster: nodes.Cluster) -> None:
    listing = cluster.request(cluster.first, "GET", f"/media?list-type=2&max-keys={DELETED}").body.decode()
    keys = re.findall("<Key>(.*?)<", listing)
    text = ("<Delete>" + "".join(f"<Object><Key>{key}</Key></Object>" for key in keys) + "</Delete>").encode()
    digest = base64.b64encode(hashlib.md5(text, usedforsecurity=False).digest()).decode()
    reply = cluster.request(cluster.first, "POST", "/media?delete=", text, {"content-md5": digest})
    assert len(keys) == DELETED and reply.status == 200, reply


@contextlib.contextmanager
def cpu_ms(cluster: nodes.Cluster) -> Iterator[list[float]]:
    """Appends the figure to the yielded list when the block ends."""
    figure: list[float] = []
    before = sum(processes.cpu_seconds(process.pid) for process in cluster.processes.values())
    yield figure
    figure.append(1000 * (sum(processes.cpu_seconds(process.pid) for process in cluster.processes.values()) - before))


@contextlib.contextmanager
def system_calls(cluster: nodes.Cluster) -> Iterator[list[float]]:
    figure: list[float] = []
    summary = cluster.directory / "calls"
    targets = [f"-p{process.pid}" for process in cluster.processes.values()]
    with subprocess.Popen(["strace", "-f", "-qq", "-c", "-o", str(summary), *targets]) as tracer:
        try:
            time.sleep(1)
            assert tracer.poll() is None, "strace cannot attach"
            yield figure
        finally:
            tracer.send_signal(signal.SIGINT)
    figure.append(float(summary.read_text().splitlines()[-1].split()[3]))


def measure(clusters: list[nodes.Cluster], meter: Meter, seconds: float, *, deletes: bool) -> list[float]:
    before = [chunk_files(cluster) for cluster in clusters]
    with contextlib.ExitStack() as stack:
        figures = [stack.enter_context(meter(cluster)) for cluster in clusters]
        for cluster in clusters if deletes else []:
            delete(cluster)
        time.sleep(seconds)
    for cluster, count in zip(clusters, before, strict=True):
        assert not deletes or chunk_files(cluster) <= count - DELETED, "the deleted objects still have their files"
    return [figure[0] for figure in figures]


def main() -> None:
    parser = suite.parser(__doc__, seconds=3600)
    parser.add_argument("--objects", type=int, nargs=2, default=[20_000, 200_000], metavar=("FEW", "MANY"))
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--speed", type=int, default=1, help="divides repair.interval: with 30, --seconds 120 has the rounds and sweeps of an hour")
    parser.add_argument("--settle", type=float, default=60, help="seconds between the last write and the measurement")
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    print(suite.heading(options))
    meters: dict[str, Meter] = {"CPU time, ms": cpu_ms, "system calls": system_calls}
    phases = [(f"idle for {options.seconds:g} s", options.seconds, False), (f"deleting {DELETED} objects", DELETION_SECONDS, True)]
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(nodes.temporary_cluster(parent=options.folder)) for _ in options.objects]
        for cluster, objects in zip(clusters, options.objects, strict=True):
            fill(cluster, objects, options)
        time.sleep(options.settle)
        titles = [f"{chunk_files(cluster):,} files" for cluster in clusters]
        found = {
            f"{phase}: {unit}": measure(clusters, meter, seconds, deletes=deletes) for phase, seconds, deletes in phases for unit, meter in meters.items()
        }
    growths = {name: many / max(few, 1) for name, (few, many) in found.items()}
    rows = [[name, f"{few:,.0f}", f"{many:,.0f}", f"{growths[name]:.2f}"] for name, (few, many) in found.items()]
    wan.table(sys.stdout, ["all members together", *titles, "growth"], rows)
    sys.exit(3 if max(growths.values()) > GROWTH_MAX else 0)


if __name__ == "__main__":
    main()
