"""Measures how fast a lost member and a lost disk are rebuilt.

Six members lose one, once with a fixed `repair.rate` and once with the default, while a client writes small objects. Then one
node with six disks and a code of 4+2 loses a disk, and so does MinIO with the same objects and code. Each rate is taken between
10 % and 90 % of the lost bytes, so it leaves out the time until the loss is noticed.
"""

import argparse
import contextlib
import os
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import wan
from harness import nodes, peers
from harness.polling import until
from harness.ports import free_port
from harness.signing import Account, Connection
from support import suite

MIB = 1 << 20
OBJECT_LEN = 4 * MIB
MEMBERS = DISKS = 6
BASELINE_SECONDS = 5
REBUILD_SECONDS_MAX = 900

# The time at which each small PUT ended, and its latency.
Latencies = list[tuple[float, float]]


def stored(directories: Iterable[Path]) -> int:
    """The bytes of the large files."""
    total = 0
    for parent, _, names in (entry for directory in directories for entry in os.walk(directory)):
        for name in names if ".minio.sys" not in parent else []:
            with contextlib.suppress(FileNotFoundError):
                size = os.stat(os.path.join(parent, name)).st_size
                total += size if size > OBJECT_LEN // 8 else 0
    return total


def fill(accounts: list[Account], objects: int) -> None:
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(Connection(account))) for account in accounts]
        for number in range(objects):
            reply = connections[number % len(connections)].call("PUT", f"/media/{number}", os.urandom(OBJECT_LEN))
            assert reply.status == 200, reply
    os.sync()


def create_bucket(account: Account) -> None:
    def exists() -> bool:
        with contextlib.closing(Connection(account)) as connection:
            return connection.call("PUT", "/media").status in (200, 409)

    until("the bucket exists", exists)


def follow(rebuilt: Callable[[], int], lost: int) -> tuple[float, float, float]:
    """Returns the times at which 10 % and 90 % were rebuilt, and the MiB/s between them."""
    deadline, marks = time.monotonic() + REBUILD_SECONDS_MAX, []
    for share in (0.1, 0.9):
        while (done := rebuilt()) < share * lost:
            assert time.monotonic() < deadline, f"only {done} of {lost} bytes were rebuilt"
            time.sleep(0.1)
        marks.append((time.monotonic(), done))
    (began, first), (ended, last) = marks
    assert last > first, "the rebuild was too short to be measured; raise --objects"
    return began, ended, (last - first) / (ended - began) / MIB


@contextlib.contextmanager
def small_puts(account: Account) -> Iterator[Latencies]:
    latencies: Latencies = []
    has_ended = threading.Event()

    def write() -> None:
        with contextlib.closing(Connection(account)) as connection:
            while not has_ended.wait(0.01):
                began = time.monotonic()
                if connection.call("PUT", "/media/small", b"x" * 1024).status == 200:
                    latencies.append((time.monotonic(), time.monotonic() - began))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield latencies
    finally:
        has_ended.set()
        writer.join()


def lose_member(options: argparse.Namespace, rate: str) -> tuple[float, float]:
    """Returns the group's MiB/s, and the median time of a small PUT relative to the seconds before repair begins."""
    names, wait = [f"n{number}" for number in range(MEMBERS)], 3 * BASELINE_SECONDS
    with nodes.temporary_cluster(parent=options.folder) as cluster:
        for name in names:
            cluster.add_member(name, "--repair-rate", rate, "--repair-after", f"{wait}s")
        accounts = [Account(cluster.ports[name], *cluster.keys) for name in names]
        create_bucket(accounts[0])
        fill(accounts, options.objects)
        *others, lost = [cluster.directory / name / "vault" for name in names]
        before = stored(others)
        cluster.kill(names[-1])
        time.sleep(BASELINE_SECONDS)
        with small_puts(accounts[1]) as latencies:
            calm = time.monotonic()
            began, ended, speed = follow(lambda: stored(others) - before, stored([lost]))

    def median(first: float, last: float) -> float:
        return statistics.median(seconds for at, seconds in latencies if first <= at <= last)

    return speed, median(began, ended) / median(calm, calm + BASELINE_SECONDS)


def empty(disk: Path) -> int:
    lost = stored([disk])
    shutil.rmtree(disk.rename(disk.with_suffix(".lost")))
    disk.mkdir()
    return lost


def make_disks(parent: Path) -> list[Path]:
    disks = [parent / f"disk{number}" for number in range(DISKS)]
    for disk in disks:
        disk.mkdir()
    return disks


def lose_entangle_disk(options: argparse.Namespace) -> float:
    with nodes.temporary_cluster(parent=options.folder) as cluster:
        disks = make_disks(cluster.directory)
        cluster.add_member("n0", *(flag for disk in disks for flag in ("--disk", disk)))
        account = Account(cluster.ports["n0"], *cluster.keys)
        create_bucket(account)
        cluster.retry("bucket", "placement", "s3://media", "--members", "--code", "4+2")
        fill([account], 2 * options.objects)
        lost = empty(disks[0])
        cluster.retry("disk", "replace", disks[0])
        return follow(lambda: stored(disks[:1]), lost)[2]


def lose_minio_disk(options: argparse.Namespace) -> float:
    with tempfile.TemporaryDirectory(dir=options.folder) as name:
        directory, account = Path(name), Account(free_port())
        disks = make_disks(directory)
        # Without MINIO_CI_CD, MinIO refuses drives on the root file system.
        minio = peers.minio(account, disks, directory / "certs", MINIO_CI_CD="1", MINIO_STORAGE_CLASS_STANDARD="EC:2")
        with peers.serving(account, directory / "log", minio):
            create_bucket(account)
            fill([account], 2 * options.objects)
            lost = empty(disks[0])
            return follow(lambda: stored(disks[:1]), lost)[2]


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--objects", type=int, default=300, help="of 4 MiB on the members, and twice as many on the disks; default: %(default)s")
    parser.add_argument("--rate", type=int, default=8, help="the fixed `repair.rate` in MiB/s; default: %(default)s")
    options = parser.parse_args()
    print(suite.heading(options, peers.MINIO))
    options.folder.mkdir(parents=True, exist_ok=True)
    (fixed, fixed_puts), (default, default_puts) = lose_member(options, f"{options.rate}MiB"), lose_member(options, "auto")
    ours, theirs = lose_entangle_disk(options), lose_minio_disk(options)
    rows = [
        [f"a member, {options.rate} MiB/s each", f"{fixed:.0f}", f"{fixed / options.rate:.2f} of one member's rate", f"{fixed_puts:.2f}"],
        ["a member, default", f"{default:.0f}", "", f"{default_puts:.2f}"],
        ["a disk, default", f"{ours:.0f}", f"{ours / theirs:.2f} of MinIO's {theirs:.0f} MiB/s", ""],
    ]
    wan.table(sys.stdout, ["lost", "MiB/s", "ratio", "time of small PUTs"], rows)


if __name__ == "__main__":
    main()
