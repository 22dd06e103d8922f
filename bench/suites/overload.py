"""Offers three GCP regions more writes than their links carry, through routers that drop.

A case passes if the only error is SlowDown, every member stays ready and none counts as slow, the links carry at most
1.3 times the bytes that are due, and small writes have their usual latency five seconds after the last write has ended.
"""

import argparse
import concurrent.futures
import dataclasses
import itertools
import re
import resource
import sys
import time
from typing import Any, Self

import wan
from harness import processes
from support import networks, suite

KIB = 1024
# Larger bodies go to one other member as chunks. Smaller ones go to both, in the journal.
INLINE_KIB_MAX = 128
SENT_RATIO_MAX = 1.3
RECOVERY_SECONDS = 5
LATENCY_RATIO_MAX = 1.25
# An open loop needs a client for each waiting request. A node accepts 4,096 connections.
CLIENTS_MAX = 3500
WAIT_SECONDS = {True: 13, False: 40}


@dataclasses.dataclass(frozen=True)
class Case:
    kib: int
    mbit: int

    @classmethod
    def parse(cls, text: str) -> Self:
        kib, mbit = map(int, text.split("@"))
        if min(kib, mbit) <= 0:
            raise ValueError(text)
        return cls(kib, mbit)

    @property
    def is_inline(self) -> bool:
        return self.kib <= INLINE_KIB_MAX

    @property
    def capacity(self) -> float:
        """The objects a second that one link carries."""
        return self.mbit * 1e6 / 8 / (self.kib * KIB)


def small_write_ms(system: Any) -> list[float]:
    reports = wan.everywhere(system, "put", size=1, clients=1, requests=7, warm_up=0)
    return [report["p50_us"] / 1000 for report in reports.values()]


def is_ready(system: Any, region: str) -> bool:
    try:
        return bool(system.wan.get(region, wan.ADMIN_PORT, "/readyz")[0] == 200)
    except OSError:
        return False


def finds_a_member_slow(system: Any, region: str) -> bool:
    _, metrics = system.wan.get(region, wan.ADMIN_PORT, "/metrics")
    return bool(re.search(r"^entangle_peer_slow\{.*\} 1", metrics, re.MULTILINE))


def overload(system: Any, case: Case, options: argparse.Namespace) -> tuple[list[str], list[str]]:
    """Returns the row of a case, and the conditions that it has failed."""
    network, usual_ms = system.wan, small_write_ms(system)
    before = {counter: sum(network.counts(counter)) for counter in ("bytes", "packets", "dropped_queue")}
    rate = options.load * case.capacity
    clients = min(CLIENTS_MAX, round(rate * min(options.seconds, WAIT_SECONDS[case.is_inline])) + 1)
    load = {"size": case.kib * KIB, "rate": f"{rate:.3f}", "clients": clients, "warm_up": 0, "seconds": options.seconds, "timeout": 60}
    unready, excluding, regions = set(), set(), itertools.cycle(network.regions)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(wan.everywhere, system, "put", **load)
        while not concurrent.futures.wait([running], timeout=0.25).done:
            unready |= {region for region in network.regions if not is_ready(system, region)}
            # A member stays slow for at least two seconds, so the regions can take turns.
            if (asked := next(regions)) not in unready and finds_a_member_slow(system, asked):
                excluding.add(asked)
        reports = list(running.result().values())
    sent, packets, dropped = (sum(network.counts(counter)) - then for counter, then in before.items())
    time.sleep(RECOVERY_SECONDS)
    slowdown = max(now / usual for now, usual in zip(small_write_ms(system), usual_ms, strict=True))

    errors = [(name, count) for report in reports for name, count in report["errors"].items()]
    due = sum(report["requests"] for report in reports) * case.kib * KIB * (2 if case.is_inline else 1)
    per_second = sum(report["per_second"] for report in reports)
    failures = [f"{count} x {name}" for name, count in errors if "SlowDown" not in name]
    failures += [f"{region} was not ready" for region in sorted(unready)]
    failures += [f"{region} found a member slow" for region in sorted(excluding)]
    failures += ["too many bytes"] if sent > SENT_RATIO_MAX * due else []
    failures += ["still slow"] if slowdown > LATENCY_RATIO_MAX else []
    row = [f"{case.kib:,} KiB at {case.mbit} Mbit/s", "FAIL: " + ", ".join(failures) if failures else "pass", f"{per_second:,.1f}"]
    row += [f"{per_second / case.capacity / len(reports):.0%}", f"{sum(count for name, count in errors if 'SlowDown' in name):,}"]
    row += [f"{sent / max(1, due):.2f}", f"{dropped / max(1, packets + dropped):.1%}", f"{slowdown:.2f}"]
    return row, failures


def measure(case: Case, options: argparse.Namespace) -> tuple[list[str], list[str]]:
    # Without offload, each packet is queued and dropped by itself.
    with networks.running(wan.Entangle, "gcp3", options, ["--mbit", case.mbit, "--queue-ms", options.queue_ms]) as system:
        row, failures = overload(system, case, options)
        if failures:
            processes.print_logs(system.folder)
        return row, failures


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, seconds=60)
    cases = [Case(16, 1), Case(16, 10), Case(1024, 10), Case(1024, 100)]
    parser.add_argument("--cases", nargs="+", type=Case.parse, default=cases, metavar="KIB@MBIT", help="object sizes and link caps")
    parser.add_argument("--load", type=float, default=3, help="what each region offers, as a multiple of a link's capacity")
    parser.add_argument("--queue-ms", type=int, default=50, help="the longest queue before a link drops packets")
    options = parser.parse_args()
    if min(options.load, options.seconds) <= 0:
        parser.error("--load and --seconds must be positive")
    return options


def main() -> None:
    options = arguments()
    networks.require()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(suite.heading(options))
    print(f"Each region offers {options.load:g} times a link's capacity for {options.seconds:g} s. Links queue {options.queue_ms} ms.\n")
    rows, missing, has_failed = [], list[str](), False
    for case in options.cases:
        with wan.noting_failure(str(case), missing):
            row, failures = measure(case, options)
            wan.say("  " + ", ".join(row))
            rows.append(row)
            has_failed |= bool(failures)
    head = ["case", "result", "writes a second", "goodput", "SlowDown", "bytes carried / due", "packets dropped", "latency after / before"]
    wan.table(sys.stdout, head, rows)
    sys.exit("\n".join(missing) or int(has_failed))


if __name__ == "__main__":
    main()
