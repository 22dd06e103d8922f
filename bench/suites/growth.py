"""Measures what grows with the stored data: the same work in a cluster of three members, and in one with ten times as many objects.

The work is a backup after one PUT, an erasure, a deletion of 1 %, listings, a member that returns, and an idle hour. The member
returns once from the others' journals, and once by a state transfer. The idle hour is its twelve rounds of repair, in --seconds.
A third, new cluster shows the bytes that a member writes for objects of 64 KiB.

Bytes are those of read and write calls, at the member with the most. Each figure is one measurement, and includes the background
work that follows at once. Exits with 3 if the writes exceed 2.3 times the bytes, or if an erasure or the backup reads or writes
5 % of the larger cluster's bytes. The default sizes need 12 GB of free space.
"""

import argparse
import base64
import contextlib
import hashlib
import os
import pathlib
import re
import sys
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

import wan
from harness import nodes, processes
from harness.polling import eventually
from harness.signing import query
from support import suite

MEMBERS = ["n0", "n1", "n2"]
BUCKET = "documents"
WRITES_MAX, SHARE_MAX = 2.3, 0.05
RATIO_OBJECT_LEN = 64 << 10
MISSED_OBJECTS, LISTINGS, KEYS_PER_REQUEST = 100, 50, 1000
# The default repair.interval is five minutes.
ROUNDS_PER_HOUR = 12
# The members make a checkpoint within a minute, and then trim their journals.
TRIM_SECONDS = 70
# Members are quiet once each reads and writes less than this in a second.
QUIET_LEN = 512 << 10
# Ends a run that hangs.
TIMEOUT_SECONDS = 1800
BACKUP, ERASURE = "Backup after one PUT", "Erasing one object"


class Usage(NamedTuple):
    """What a process has used since its start."""

    cpu_seconds: float = 0
    read: float = 0
    written: float = 0

    @classmethod
    def of(cls, pid: int) -> "Usage":
        counts = dict(line.split(": ") for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())
        return cls(processes.cpu_seconds(pid), int(counts["rchar"]), int(counts["wchar"]))


class Cost(NamedTuple):
    seconds: float
    # Each figure is that of the member with the most.
    usage: Usage


class Store:
    """A cluster of three members with one bucket, and the costs that were measured on it."""

    def __init__(self, cluster: nodes.Cluster, memory: str) -> None:
        self.cluster, self.runs = cluster, 0
        self.costs: dict[str, Cost] = {}
        self.faults: list[str] = []
        cluster.variables["ENTANGLE_MEMORY"] = memory
        for name in MEMBERS:
            cluster.add_member(name)

    def usage(self) -> dict[int, Usage]:
        return {process.pid: Usage.of(process.pid) for process in self.cluster.processes.values()}

    def usage_since(self, before: dict[int, Usage]) -> Usage:
        """A member that has started since counts from its start."""
        used = [[now - then for now, then in zip(usage, before.get(pid, Usage()), strict=True)] for pid, usage in self.usage().items()]
        return Usage(*map(max, zip(*used, strict=True)))

    def wait_until_quiet(self) -> None:
        def is_quiet() -> bool:
            before = self.usage()
            time.sleep(1)
            used = self.usage_since(before)
            return used.read + used.written < QUIET_LEN

        eventually("the members are quiet", is_quiet, TIMEOUT_SECONDS, pause_s=0)

    @contextlib.contextmanager
    def measuring(self, name: str) -> Iterator[None]:
        self.wait_until_quiet()
        before, began = self.usage(), time.monotonic()
        yield
        seconds = time.monotonic() - began
        self.wait_until_quiet()
        self.costs[name] = cost = Cost(seconds, self.usage_since(before))
        wan.say(f"  {name}: {cost}")

    def write(self, count: int, length: int) -> None:
        """Writes new objects, each with other bytes. A read load first writes exactly its objects, and repeats refused writes."""
        self.runs += 1
        load = ["--op", "get", "--requests", 1, "--warm-up", 0, "--timeout", 300]
        self.cluster.run("bench", *load, "--size", length, "--objects", count, "--run", self.runs, "--bucket", BUCKET)

    def fill_segment(self) -> None:
        """Overwrites one object until the journals have a new segment, because only whole segments are trimmed."""
        load = ["--op", "update", "--objects", 1, "--size", "128KiB", "--requests", 600, "--warm-up", 0, "--clients", 4, "--timeout", 300]
        self.cluster.run("bench", *load, "--bucket", "overwritten")

    def keys(self, count: int) -> list[str]:
        target = f"/{BUCKET}" + query({"list-type": 2, "max-keys": count})
        keys = re.findall("<Key>(.*?)<", self.cluster.request(self.cluster.first, "GET", target).body.decode())
        assert len(keys) == count, f"a listing has {len(keys)} of {count} keys"
        return keys

    def delete_first(self, count: int) -> None:
        for done in range(0, count, KEYS_PER_REQUEST):
            keys = self.keys(min(KEYS_PER_REQUEST, count - done))
            text = ("<Delete>" + "".join(f"<Object><Key>{key}</Key></Object>" for key in keys) + "</Delete>").encode()
            digest = base64.b64encode(hashlib.md5(text, usedforsecurity=False).digest()).decode()
            reply = self.cluster.request(self.cluster.first, "POST", f"/{BUCKET}?delete=", text, {"content-md5": digest})
            assert reply.status == 200 and b"<Error>" not in reply.body, reply

    def put(self, key: str) -> None:
        assert self.cluster.request(self.cluster.first, "PUT", f"/{BUCKET}/{key}", b"x").status == 200

    def start(self, name: str) -> None:
        """Returns once the member serves a read, which it does only with every acknowledged write."""
        self.cluster.serve(name)
        eventually(f"{name} serves", lambda: self.cluster.request(name, "HEAD", f"/{BUCKET}/new").status == 200, TIMEOUT_SECONDS)

    def restart(self, **variables: str) -> None:
        """Restarts the members in turn, with these settings in addition."""
        self.cluster.variables |= variables
        for name in MEMBERS:
            self.cluster.stop(name)
            self.start(name)

    def transfers(self, name: str) -> int:
        return (self.cluster.directory / f"{name}.log").read_text().count("fetched a snapshot from another member")

    def peak_mib(self) -> float:
        return max(processes.resident_mib(process.pid, peak=True) for process in self.cluster.processes.values())


def measure_requests(store: Store, objects: int) -> None:
    cluster = store.cluster
    (cluster.directory / "backup.key").write_text(os.urandom(32).hex())
    backup = ["backup", "--to", "repository", "--key-file", "backup.key"]
    cluster.run(*backup)
    store.put("new")
    with store.measuring(BACKUP):
        cluster.run(*backup)
    erased = store.keys(1)[0]
    with store.measuring(ERASURE):
        cluster.run("erase", f"s3://{BUCKET}/{erased}")
    with store.measuring("Deleting 1 % of the objects"):
        store.delete_first(objects // 100)
    page = min(KEYS_PER_REQUEST, objects // 2)
    with store.measuring(f"{LISTINGS} listings of the first page, after that"):
        for _ in range(LISTINGS):
            store.keys(page)


def measure_return(stores: list[Store], length: int, *, transfers: bool) -> None:
    absent = MEMBERS[-1]
    for store in stores:
        store.cluster.stop(absent)
        store.write(MISSED_OBJECTS, length)
        if transfers:
            store.fill_segment()
    time.sleep(TRIM_SECONDS if transfers else 0)
    for store in stores:
        before = store.transfers(absent)
        with store.measuring(f"A member that missed {MISSED_OBJECTS} objects, {'by state transfer' if transfers else 'from journals'}"):
            store.start(absent)
        if (store.transfers(absent) > before) != transfers:
            store.faults.append(f"INVALID: a member caught up {'without' if transfers else 'with'} a state transfer")


def measure_idle(stores: list[Store], seconds: float) -> None:
    for store in stores:
        store.wait_until_quiet()
    before = [store.usage() for store in stores]
    time.sleep(seconds)
    for store, usage in zip(stores, before, strict=True):
        store.costs["The repair rounds of an idle hour"] = Cost(seconds, store.usage_since(usage))


def device_written(folder: pathlib.Path) -> int | None:
    """Returns the bytes that all processes have written to the folder's block device, if it has one.

    A process's own `write_bytes` is too high: it counts a whole folio of the page cache whenever a write changes a part of it.
    """
    os.sync()
    device = folder.stat().st_dev
    statistics = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(statistics.read_text().split()[6]) * 512 if statistics.exists() else None


def write_ratios(store: Store, objects: int, folder: pathlib.Path) -> tuple[float, float | None]:
    """Returns the bytes of a member's write calls, and its share of the device's writes, for each byte of new objects."""
    before = device_written(folder)
    with store.measuring("Storing"):
        store.write(objects, RATIO_OBJECT_LEN)
    usage, stored = store.costs["Storing"].usage, objects * RATIO_OBJECT_LEN
    after = device_written(folder)
    return usage.written / stored, None if before is None or after is None else (after - before) / len(MEMBERS) / stored


def show_growth(stores: list[Store], counts: list[int], peaks: list[float]) -> None:
    def row(title: str, few: float, many: float) -> list[str]:
        return [title, f"{few:,.2f}", f"{many:,.2f}", f"{many / few:.1f}" if few else ""]

    figures: dict[str, Callable[[Cost], float]] = {
        "s": lambda cost: cost.seconds,
        "CPU s": lambda cost: cost.usage.cpu_seconds,
        "MB read": lambda cost: cost.usage.read / 1e6,
        "MB written": lambda cost: cost.usage.written / 1e6,
    }
    rows = [row(f"{name}: {unit}", *(figure(store.costs[name]) for store in stores)) for name in stores[0].costs for unit, figure in figures.items()]
    wan.table(sys.stdout, ["One member", *(f"{count:,} objects" for count in counts), "Growth"], [*rows, row("Peak memory, MiB", *peaks)])


def show_targets(large: Store, stored: int, written: float, device: float | None) -> bool:
    """Returns whether all targets are met."""
    rows = [["Bytes written for each byte of 64 KiB objects", f"{written:.2f}", f"at most {WRITES_MAX}"]]
    rows += [["The same at the device", "unknown" if device is None else f"{device:.2f}", ""]]
    shares = {
        f"{name}: {what}, of the stored bytes": length / stored
        for name in (BACKUP, ERASURE)
        for what, length in (("read", large.costs[name].usage.read), ("written", large.costs[name].usage.written))
    }
    rows += [[title, f"{100 * share:.2f} %", f"under {100 * SHARE_MAX:g} %"] for title, share in shares.items()]
    wan.table(sys.stdout, ["One member", "Measured", "Target"], rows)
    return written <= WRITES_MAX and max(shares.values()) < SHARE_MAX


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, seconds=24)
    parser.add_argument("--objects", type=int, default=2_000, help="of the smaller cluster; default: %(default)s")
    parser.add_argument("--size", type=int, default=100_000, metavar="BYTES", help="of each object; default: %(default)s")
    parser.add_argument("--ratio-objects", type=int, default=8_000, help="of 64 KiB, in the third cluster; default: %(default)s")
    parser.add_argument("--memory", default="256MiB", help="of each member; default: %(default)s")
    options = parser.parse_args()
    if options.objects < 100 or options.size < 16 or options.ratio_objects < 1:
        parser.error("--objects must be at least 100, --size at least 16, and --ratio-objects positive")
    return options


def main() -> None:
    options = arguments()
    options.folder.mkdir(parents=True, exist_ok=True)
    print(f"# What grows with the stored data\n\n{suite.heading(options)}")
    print(f"Three members with `--memory {options.memory}`, and objects of {options.size:,} bytes. Each figure is one measurement.\n")
    with nodes.temporary_cluster(parent=options.folder) as cluster:
        ratios = write_ratios(Store(cluster, options.memory), options.ratio_objects, options.folder)
    counts = [options.objects, 10 * options.objects]
    with contextlib.ExitStack() as stack:
        stores = [Store(stack.enter_context(nodes.temporary_cluster(parent=options.folder)), options.memory) for _ in counts]
        for store, objects in zip(stores, counts, strict=True):
            store.write(objects, options.size)
            measure_requests(store, objects)
        peaks = [store.peak_mib() for store in stores]
        measure_return(stores, options.size, transfers=False)
        for store in stores:
            store.restart(ENTANGLE_DISK_RETAIN="0")
        measure_return(stores, options.size, transfers=True)
        for store in stores:
            store.restart(ENTANGLE_REPAIR_INTERVAL=f"{max(1, round(options.seconds / ROUNDS_PER_HOUR))}s")
        measure_idle(stores, options.seconds)
    show_growth(stores, counts, peaks)
    is_met = show_targets(stores[1], counts[1] * options.size, *ratios)
    sys.exit("\n".join(fault for store in stores for fault in store.faults) or (0 if is_met else 3))


if __name__ == "__main__":
    main()
