"""Measures the autopilot's leases in three emulated regions, with default settings. Exits with 3 if a figure misses its target.

buckets   every region reads each of 1,000 buckets once, and then three more times; target: 95 % of the later reads are local.
          Then nobody reads; target: no member writes 5 kB a second
logs      one region reads each of 300 directories every 30 s, and after 15 s another begins to write logs/ of the same bucket
          with eight clients; target: 95 % of the reads from then on are local
pause     each region in turn reads a bucket and is killed, while the other two write it; target: no write takes a second
"""

import argparse
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import pathlib
import re
import statistics
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import wan
from harness import processes
from harness.polling import eventually
from support import networks, suite
from support.regional import call, call_all, connect, timed_ms

WINDOW_S = 5


def local_percent(system: Any, regions: list[str], read: Callable[[], object]) -> float:
    def counts() -> list[float]:
        metrics = [system.metrics(region) for region in regions]
        return [sum(found[f"entangle_reads_{path}_total"] for found in metrics) for path in ("leased", "quorum")]

    before = counts()
    read()
    leased, quorum = (now - then for now, then in zip(counts(), before, strict=True))
    return 100 * leased / (leased + quorum)


def idle_kb_per_s(system: Any) -> float:
    """Returns the highest rate at which a member calls `write`. The median of five windows leaves out the journal's zeroing of new space."""

    def written() -> list[int]:
        texts = [pathlib.Path(f"/proc/{process.pid}/io").read_text() for process in system.processes.values()]
        return [int(re.findall(r"^wchar: (\d+)", text, re.MULTILINE)[0]) for text in texts]

    samples = [written()]
    for _ in range(5):
        time.sleep(WINDOW_S)
        samples.append(written())
    by_member = zip(*samples, strict=True)
    return max(statistics.median(now - then for then, now in itertools.pairwise(counts)) for counts in by_member) / WINDOW_S / 1000


def buckets(kind: Any, options: argparse.Namespace) -> bool:
    with networks.running(kind, "gcp3", options) as system:
        regions, names = system.wan.regions, [f"/bucket-{number}" for number in range(options.buckets)]
        objects = [f"{name}/object" for name in names]
        call_all(system, regions[:1], "PUT", names, 32)
        call_all(system, regions[:1], "PUT", objects, 32, b"x")
        call_all(system, regions, "GET", objects, 8)
        local = local_percent(system, regions, lambda: call_all(system, regions, "GET", 3 * objects, 8))
        # The ledger and the state finish with the last decisions first.
        time.sleep(10)
        idle = idle_kb_per_s(system)
        holders = sum(system.metrics(region)["entangle_leases_held"] > 0 for region in regions)
    print(f"Of the reads of {options.buckets:,} buckets after each bucket's third, {local:.1f} % are local. While {holders} members hold leases,")
    print(f"an idle member writes up to {idle:.1f} kB/s.")
    return local >= 95 and idle < 5


def logs(kind: Any, options: argparse.Namespace) -> bool:
    with networks.running(kind, "gcp3", options) as system:
        writer, _, reader = system.wan.regions
        objects, client = [f"/{wan.BUCKET}/{number}/object" for number in range(300)], connect(system, reader)
        call(client, "PUT", f"/{wan.BUCKET}")
        call_all(system, [writer], "PUT", objects, 32, b"x")

        def read(first: int, seconds: int) -> None:
            began = time.monotonic()
            for number in range(10 * seconds):
                time.sleep(max(0, began + number / 10 - time.monotonic()))
                call(client, "GET", objects[(first + number) % len(objects)])

        def write(lane: int) -> float:
            connection = connect(system, writer)
            times: list[float] = []
            while not stop.is_set():
                times.append(timed_ms(call, connection, "PUT", f"/{wan.BUCKET}/logs/{lane}-{len(times)}", b"line"))
            return sorted(times)[len(times) // 2]

        read(0, 15)
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(8) as pool, contextlib.ExitStack() as stack:
            stack.callback(stop.set)
            writing = [pool.submit(write, lane) for lane in range(8)]
            early, late = (local_percent(system, [reader], functools.partial(read, *span)) for span in [(150, 10), (250, 30)])
        write_ms = max(lane.result() for lane in writing)
    print(f"Beside a busy `logs/`, {early:.0f} % of the reads are local in its first 10 s, and {late:.0f} % in the next 30 s. Its writes take {write_ms:.0f} ms.")
    return min(early, late) >= 95


def longest_write_ms(system: Any, holder: str) -> float:
    stop, reader = threading.Event(), connect(system, holder)
    call(reader, "PUT", "/pause")
    call(reader, "PUT", "/pause/read", b"x")

    def read(connection: Any) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            while not stop.wait(0.02):
                call(connection, "GET", "/pause/read")

    def write(region: str) -> float:
        connection, longest = connect(system, region), 0.0
        while not stop.is_set():
            longest = max(longest, timed_ms(call, connection, "PUT", f"/pause/{region}", b"x"))
        return longest

    def is_holding() -> bool:
        return bool(system.metrics(holder)["entangle_leases_held"])

    with concurrent.futures.ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        for connection in (reader, connect(system, holder)):
            pool.submit(read, connection)
        eventually(f"{holder} holds the lease", is_holding)
        writing = [pool.submit(write, region) for region in system.wan.regions if region != holder]
        time.sleep(4)
        eventually(f"{holder} still holds the lease", is_holding)
        processes.kill(system.processes.pop(holder))
        time.sleep(4)
    return max(lane.result() for lane in writing)


def pause(kind: Any, options: argparse.Namespace) -> bool:
    rows: list[tuple[str, int]] = []
    for holder in wan.SETS["gcp3"][1]:
        with networks.running(kind, "gcp3", options) as system:
            rows.append((holder, round(longest_write_ms(system, holder))))
    wan.table(sys.stdout, ["Killed holder", "Longest write, ms"], rows)
    return all(ms < 1000 for _, ms in rows)


def main() -> None:
    known = {"buckets": buckets, "logs": logs, "pause": pause}
    parser = suite.parser(__doc__)
    parser.add_argument("names", nargs="*", default=list(known), help="the measurements; default: all")
    parser.add_argument("--buckets", type=int, default=1000, help="default: %(default)s")
    parser.add_argument("--members", type=pathlib.Path, metavar="PROGRAM", help="another build to run the members")
    options = parser.parse_args()
    if unknown := set(options.names) - set(known):
        parser.error(f"no measurement is called {', '.join(unknown)}; choose from {', '.join(known)}")
    print(suite.heading(options))
    kind = functools.partial(networks.OtherBuild, program=options.members.resolve()) if options.members else networks.Defaults
    met = []
    for name in options.names:
        met.append(known[name](kind, options))
        print(flush=True)
    sys.exit(0 if all(met) else 3)


if __name__ == "__main__":
    main()
