"""Measures how much of a 200 Mbit/s path with a round trip of 150 ms PUTs and GETs fill, and how they delay small writes.

Three members run without the autopilot. The clients are in `far`, which is 150 ms from `near` and 180 ms from `other`. A PUT
stores its second copy in `near`. The objects of the GETs were written in `near`, so `far` has no copy, and each is read once.

Each case warms the path, and then transfers as many objects as the path carries in --seconds. The time runs from the first
request to the last response, so it includes the start and the tail. "Payload" is the share of the cap that the bodies filled;
it leaves out the part of the traffic that took the link between `far` and `other`. "Sent / payload" covers both links, and a
case fails if it shows that the bodies did not cross them. The emulator carries segments whole, so it counts their headers once.

Meanwhile `far` sends 20 writes of 1 KiB a second. Their latency is compared with that on the idle path.

Exits with 3 if a payload is below 75 %, if the median small write takes more than 1.5 times as long, or if one fails.
For a short run, use `--rounds 1 --seconds 5`.
"""

import argparse
import concurrent.futures
import functools
import math
import os
import queue
import statistics
import sys
import time
from collections.abc import Sequence
from typing import Any

import wan
from harness.nodes import default_binary
from support import networks, regional, rounds, suite

FAR, NEAR, OTHER = "far", "near", "other"
# `other` is so much farther than `near` that the two do not count as equally near.
MATRIX: networks.Matrix = {
    FAR: {FAR: 0, NEAR: 150, OTHER: 180},
    NEAR: {FAR: 150, NEAR: 0, OTHER: 30},
    OTHER: {FAR: 180, NEAR: 30, OTHER: 0},
}
BUCKET, THIS_BUILD = "bulk", "this build"
SHARE_MIN, SLOWDOWN_MAX = 0.75, 1.5
# The clients together hold as many bytes as the path carries in this time. That is four round trips for each of the two links,
# because members move transfers from a full link to an idle one.
IN_FLIGHT_SECONDS, CLIENTS_MIN = 1.3, 12
# The objects of the GETs are written with this much in flight. Behind a longer queue to `other`, `near` would send copies to `far`.
PREPARATION_BYTES = 4 << 20
WARM_UP_SECONDS, IDLE_SECONDS, SMALL_RATE = 3, 3, 20


def main() -> None:
    options = arguments()
    networks.require()
    kinds: dict[str, Any] = {THIS_BUILD: wan.Entangle}
    if options.old:
        kinds["old build"] = functools.partial(OldBuild, program=options.old)
    print(suite.heading(options, default_binary()))
    print(f"Each link of `far` carries {options.mbit} Mbit/s in each direction, and queues {options.queue_ms} ms.")
    print(f"Medians and ranges of {options.rounds} rounds. Each case transfers {options.mbit * options.seconds / 8:,.0f} MB.\n")
    missing: list[str] = []
    found = rounds.alternate(kinds, options.rounds, lambda name: measure(kinds[name], options), missing)
    for name, runs in found.items():
        show(name, runs, options)
    sys.exit("\n".join(missing) or (0 if all(passes(found[THIS_BUILD], case) for case in cases(options)) else 3))


class OldBuild(networks.OtherBuild):
    autopilot = "off"


def cases(options: argparse.Namespace) -> dict[str, tuple[str, int]]:
    """Returns the method and the object size of each case, by its title."""
    return {f"{method} {kib:,} KiB": (method, kib << 10) for method in options.methods for kib in options.kib}


def measure(kind: Any, options: argparse.Namespace) -> rounds.Figures:
    # Offload keeps the emulator's share of the cores small.
    with networks.running(kind, MATRIX, options, ["--offload", "--queue-ms", options.queue_ms]) as system:
        system.wan.call("ctl", "degrade", FAR, "all", "--mbit", options.mbit)
        regional.call(regional.connect(system, NEAR), "PUT", f"/{BUCKET}")
        os.sync()
        idle = small_writes(system, IDLE_SECONDS)()
        figures = {"idle p50_ms": idle["p50_us"] / 1000, "idle p99_ms": idle["p99_us"] / 1000}
        for case, (method, size) in cases(options).items():
            found = fill(system, method, size, options)
            found["slowdown"] = found["p50_ms"] / figures["idle p50_ms"]
            figures |= {f"{case} {figure}": value for figure, value in found.items()}
        return figures


def fill(system: Any, method: str, size: int, options: argparse.Namespace) -> rounds.Figures:
    def objects_in(seconds: float) -> int:
        return math.ceil(options.mbit * 1e6 / 8 * seconds / size)

    clients = options.clients or max(CLIENTS_MIN, objects_in(IN_FLIGHT_SECONDS))
    warming, measured = objects_in(WARM_UP_SECONDS), objects_in(options.seconds)
    targets = [f"/{BUCKET}/{method}-{size}-{number}" for number in range(warming + measured)]
    if method == "GET":
        transfer(system, NEAR, "PUT", targets, size, max(1, PREPARATION_BYTES // size))
        os.sync()
    transfer(system, FAR, method, targets[:warming], size, clients)

    before = system.wan.traffic()
    # The transfer takes at least --seconds, so it outlasts the small writes.
    finish = small_writes(system, options.seconds)
    seconds = transfer(system, FAR, method, targets[warming:], size, clients)
    after, small = system.wan.traffic(), finish()

    on_path, beside = (after[link] - before[link] for link in ((FAR, peer) if method == "PUT" else (peer, FAR) for peer in (NEAR, OTHER)))
    payload = measured * size
    if on_path + beside < payload:
        raise SystemExit(f"{method} of {payload:,} bytes moved only {on_path + beside:,} bytes over the links of {FAR}")
    share = payload * on_path / (on_path + beside) * 8 / 1e6 / seconds / options.mbit
    figures = {"share": share, "clients": clients, "sent_ratio": (on_path + beside) / payload, "beside": beside / (on_path + beside)}
    return figures | {"p50_ms": small["p50_us"] / 1000, "p99_ms": small["p99_us"] / 1000, "failed": sum(small["errors"].values())}


def small_writes(system: Any, seconds: float) -> Any:
    """Starts them, and returns a function that waits for their report."""
    return wan.bench(system, FAR, "put", size="1KiB", rate=SMALL_RATE, clients=32, warm_up=0, seconds=seconds)


def transfer(system: Any, region: str, method: str, targets: Sequence[str], size: int, clients: int) -> float:
    """Sends each request once, from the next free client, and returns the seconds that all of them took."""
    # Each body starts at another offset, so no two are equal.
    noise = os.urandom(size + len(targets)) if method == "PUT" else b""
    work: queue.SimpleQueue[tuple[int, str] | None] = queue.SimpleQueue()
    for item in [*enumerate(targets), *[None] * clients]:
        work.put(item)

    def send(connection: Any) -> None:
        for at, target in iter(work.get, None):
            reply = regional.call(connection, method, target, noise[at : at + size])
            if method == "GET" and len(reply.body) != size:
                raise SystemExit(f"GET {target} returned {len(reply.body):,} bytes instead of {size:,}")
        connection.close()

    connections = [regional.connect(system, region) for _ in range(clients)]
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        list(pool.map(send, connections))
    return time.monotonic() - began


def passes(runs: rounds.Runs, case: str) -> bool:
    share, slowdown = (statistics.median(run[f"{case} {figure}"] for run in runs.values()) for figure in ("share", "slowdown"))
    return share >= SHARE_MIN and slowdown <= SLOWDOWN_MAX and not any(run[f"{case} failed"] for run in runs.values())


def show(name: str, runs: rounds.Runs, options: argparse.Namespace) -> None:
    rows = [["idle", "", "", "", "", rounds.median(runs, "idle p50_ms"), rounds.median(runs, "idle p99_ms"), "", "", ""]]
    for case in cases(options):
        row = [case, rounds.median(runs, f"{case} clients"), rounds.spread(runs, f"{case} share", ".0%")]
        row += [rounds.median(runs, f"{case} sent_ratio", ".2f"), rounds.median(runs, f"{case} beside", ".0%")]
        row += [rounds.median(runs, f"{case} p50_ms"), rounds.median(runs, f"{case} p99_ms"), rounds.spread(runs, f"{case} slowdown", ".2f")]
        rows.append([*row, rounds.total(runs, f"{case} failed"), "pass" if passes(runs, case) else "MISS"])
    head = [name, "clients", "payload", "sent / payload", "on the other link", "small writes: p50 ms", "p99 ms", "p50 / idle", "failed", "result"]
    wan.table(sys.stdout, head, rows)


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=5, seconds=10)
    parser.add_argument("--methods", nargs="+", choices=["PUT", "GET"], default=["PUT", "GET"])
    parser.add_argument("--kib", nargs="+", type=int, default=[256, 8192], help="object sizes in KiB; default: %(default)s")
    parser.add_argument("--mbit", type=int, default=200, help="the cap of the path; default: %(default)s")
    parser.add_argument("--queue-ms", type=int, default=50, help="the longest queue before a link drops packets; default: %(default)s")
    parser.add_argument("--clients", type=int, help="default: enough to fill the path")
    parser.add_argument("--old", type=suite.absolute, metavar="BINARY", help="also measure this build, in the same rounds")
    options = parser.parse_args()
    if min(*options.kib, options.mbit, options.rounds, options.seconds) <= 0:
        parser.error("--kib, --mbit, --rounds and --seconds must be positive")
    return options


if __name__ == "__main__":
    main()
