"""Grows one node through several object counts, and measures at each what may depend on the count.

Most objects are inline. The others exceed the bucket's lowered inline limit, and are stored as chunks.
Fails if memory exceeds the budget, or if a cost grows clearly faster than the objects. An erasure needs free space for a copy of the rows.
"""

import argparse
import concurrent.futures
import pathlib
import sys
import time
from typing import Any

import peers
import wan
from harness import processes
from harness.polling import eventually
from support import suite

BUCKET, INLINE_LIMIT, INLINE_SIZE, CHUNKED_SIZE = "capacity", "512B", "100B", "1KiB"
# Objects that one call of the load generator writes.
BATCH = 100_000
CLIENTS = 256
# Of the CPU time after a start, in which deferred work would show.
SETTLE_SECONDS = 10
# Ends a run that hangs.
TIMEOUT_SECONDS = 3600
# A cost may grow this much faster than the objects before the run fails, because single measurements are noisy.
TOLERANCE = 1.5
PEAK = "Peak memory, MiB"
Figures = dict[str, float]


class Node(peers.Entangle):
    """A single node that is filled in batches, each under its own prefix."""

    def __init__(self, folder: pathlib.Path, memory_mib: int) -> None:
        super().__init__(folder, 1)
        self.variables = {"ENTANGLE_MEMORY": f"{memory_mib}MiB"}
        self.counts = {INLINE_SIZE: 0, CHUNKED_SIZE: 0}
        self.batches = 0
        self.peak_mib = 0.0
        # The prefix of the last batch of inline objects.
        self.inline_prefix = ""

    def cpu_seconds(self) -> float:
        return processes.cpu_seconds(self.processes[0].pid)

    def note_peak(self) -> None:
        self.peak_mib = max(self.peak_mib, processes.resident_mib(self.processes[0].pid, peak=True))

    def objects(self) -> int | None:
        """`None` while the node counts."""
        buckets = self.cluster.json("bucket", "list")["buckets"]
        return next((bucket["objects"] for bucket in buckets if bucket["name"] == BUCKET), None)

    def fill(self, size: str, total: int) -> float:
        """Writes objects of one size until there are `total`. Returns the node's CPU microseconds per write in the last batch."""
        cost = 0.0
        while missing := total - self.counts[size]:
            # The odd batch comes first, so that the last one is as large as can be.
            count, before = missing % BATCH or BATCH, self.cpu_seconds()
            self.batches += 1
            # A read load first writes exactly its objects. A timed write load would abandon bodies, which erasures wait for.
            load = ["--op", "get", "--size", size, "--objects", str(count), "--clients", str(CLIENTS), "--bucket", BUCKET]
            self.load(load, run=self.batches)
            cost = (self.cpu_seconds() - before) / count * 1e6
            self.counts[size] += count
            if size == INLINE_SIZE:
                self.inline_prefix = f"{self.batches:x}"
            self.note_peak()
            peers.say(f"  {sum(self.counts.values()):,} objects, at most {self.peak_mib:.0f} MiB")
        return cost

    def restart(self, repair_interval: str) -> float:
        """Returns the seconds from the start of the process until it reports the bucket's exact usage."""
        self.note_peak()
        self.__exit__()
        self.variables["ENTANGLE_REPAIR_INTERVAL"] = repair_interval
        began = time.monotonic()
        self.start()
        eventually("the usage is exact", lambda: self.objects() == sum(self.counts.values()), TIMEOUT_SECONDS)
        return time.monotonic() - began

    def next_repair_pass(self, after_ms: float) -> Any:
        report: dict[str, Any] = {}

        def has_ended() -> bool:
            report.update((self.cluster.json("status")["status"]["health"] or {}).get("repair") or {})
            return bool(report.get("checked_ms", 0) > after_ms)

        eventually("a repair pass ends", has_ended, TIMEOUT_SECONDS)
        # The segments of the ledger's archive are bodies too.
        if report["bodies"] < self.counts[CHUNKED_SIZE]:
            raise SystemExit(f"repair found {report['bodies']:,} bodies, fewer than {self.counts[CHUNKED_SIZE]:,}")
        return report

    def erase(self, numbers: range) -> float:
        """Erases inline objects at the same time. Returns the seconds until all erasures are final."""
        objects = [f"s3://{BUCKET}/{self.inline_prefix}/{number:09}" for number in numbers]
        began = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(len(objects)) as pool:
            list(pool.map(lambda name: self.ask("erase", name), objects))
        self.counts[INLINE_SIZE] -= len(objects)
        return time.monotonic() - began


def measure(node: Node, objects: int, options: argparse.Namespace) -> Figures:
    chunked = int(objects * options.chunked_percent / 100)
    node.peak_mib = 0
    figures = {
        "CPU per inline write, µs": node.fill(INLINE_SIZE, objects - chunked),
        "CPU per chunked write, µs": node.fill(CHUNKED_SIZE, chunked),
        "Restart until usage is exact, s": node.restart("1s"),
    }
    # Passes follow each other with a pause of one second.
    first = node.next_repair_pass(time.time() * 1000)
    before = node.cpu_seconds()
    second = node.next_repair_pass(first["checked_ms"])
    figures["Repair pass, s"] = max((second["checked_ms"] - first["checked_ms"]) / 1000 - 1, 0)
    figures["CPU during a repair pass, s"] = node.cpu_seconds() - before
    node.restart("1h")
    time.sleep(SETTLE_SECONDS)
    figures[f"CPU until {SETTLE_SECONDS} s after a restart, s"] = node.cpu_seconds()
    # The pass that follows every start must not be counted as part of an erasure.
    node.next_repair_pass(second["checked_ms"])
    figures["One erasure, s"] = node.erase(range(1))
    figures[f"{options.erasures} erasures at once, s"] = node.erase(range(1, 1 + options.erasures))
    # A restart resets the kernel's record of the peak, so the next size begins without it.
    node.restart("5m")
    return figures | {PEAK: node.peak_mib}


def violations(found: dict[int, Figures], memory_mib: int) -> list[str]:
    problems = [f"{objects:,} objects took {figures[PEAK]:.0f} MiB" for objects, figures in found.items() if figures[PEAK] > memory_mib]
    smallest, largest = min(found), max(found)
    for row, cost in found[largest].items():
        # Times below one second are mostly polling.
        if cost > max(found[smallest][row], 1) * largest / smallest * TOLERANCE:
            problems.append(f"grows faster than the objects: {row}")
    return problems


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__)
    parser.add_argument("--objects", default="1000000,10000000", help="the counts at which to measure")
    parser.add_argument("--chunked-percent", type=float, default=5, help="share of the objects that are stored as chunks, up to 50")
    parser.add_argument("--memory-mib", type=int, default=1024, help="the node's --memory")
    parser.add_argument("--erasures", type=int, default=16, help="how many are started at once, from 2 to 256")
    options = parser.parse_args()
    options.sizes = sorted({int(count) for count in options.objects.split(",")})
    if any(larger - smaller < 1000 for smaller, larger in zip([0, *options.sizes], options.sizes, strict=False)):
        parser.error("--objects must rise by at least 1,000 at each step")
    if not 0 <= options.chunked_percent <= 50 or not 2 <= options.erasures <= 256:
        parser.error("--chunked-percent or --erasures is out of range")
    return options


def main() -> None:
    options = arguments()
    with processes.workspace(options.folder) as folder:
        print("# One node as its objects grow\n")
        print(suite.heading(options))
        node = Node(folder, options.memory_mib)
        with node:
            node.fill(INLINE_SIZE, 1)
            node.ask("bucket", "inline-limit", BUCKET, INLINE_LIMIT)
            found = {objects: measure(node, objects, options) for objects in options.sizes}
    print(f"{options.chunked_percent:g} % of the objects are chunks of {CHUNKED_SIZE}, and the others have {INLINE_SIZE}.")
    print(f"The node has `--memory {options.memory_mib}MiB`. Each figure is one measurement.\n")
    rows = [[row, *(f"{figures[row]:,.1f}" for figures in found.values())] for row in found[options.sizes[0]]]
    wan.table(sys.stdout, ["Objects", *(f"{objects:,}" for objects in found)], rows)
    sys.exit("\n".join(violations(found, options.memory_mib)) or None)


if __name__ == "__main__":
    main()
