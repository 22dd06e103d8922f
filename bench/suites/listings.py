"""Measures listings under writes from all regions, and their effect on the writers.

Exits with 3 if another prefix takes more than 1.2 times a quiet listing, or the written prefix more than 3 times.
"""

import statistics
import sys
from typing import Any

import wan
from support import networks, suite

Reports = list[dict[str, Any]]

# The run numbers that the load generator turns into key prefixes.
QUIET, WRITTEN = 1, 2
OBJECTS = 100
# For each phase: whether all regions write, the prefix that they list, and its limit in quiet listings.
PHASES = {
    "listings only": (False, QUIET, None),
    "writes only": (True, None, None),
    "listings of another prefix": (True, QUIET, 1.2),
    "listings of the written prefix": (True, WRITTEN, 3.0),
}


def run_phase(system: wan.Entangle, writes: bool, listed: int | None) -> tuple[Reports, Reports]:
    """Returns each region's report of its listings, and of its writes."""
    options, regions = system.options, system.wan.regions
    shared = {"objects": OBJECTS, "clients": 64, "warm_up": 3, "seconds": options.seconds}
    writers = [wan.bench(system, at, "update", run=WRITTEN, rate=options.write_rate, **shared) for at in regions if writes]
    listers = [wan.bench(system, at, "list", run=listed, rate=options.list_rate, **shared) for at in regions if listed]
    return [finish() for finish in listers], [finish() for finish in writers]


def mean_ms(reports: Reports, figure: str) -> float:
    return statistics.mean(report[figure] for report in reports) / 1000


def measure(system: wan.Entangle) -> bool:
    """Prints the table, and returns whether the limits hold."""
    rows, quiet_ms, passes = [], 0.0, True
    for name, (writes, listed, limit) in PHASES.items():
        wan.say(f"-- {name}")
        listings, puts = run_phase(system, writes, listed)
        failed = sum(sum(report["errors"].values()) for report in listings + puts)
        ratio = 0.0
        if listings:
            quiet_ms = quiet_ms or mean_ms(listings, "p50_us")
            ratio = mean_ms(listings, "p50_us") / quiet_ms
        passes &= failed == 0 and (limit is None or ratio <= limit)
        cells = [f"{mean_ms(of, figure):.0f}" if of else "" for of in (listings, puts) for figure in ("p50_us", "p99_us")]
        rows.append([name, *cells, f"{ratio:.2f}" if listings else "", limit or "", failed])
    head = ["ms, mean of the regions", "listing p50", "p99", "write p50", "p99", "p50 in quiet listings", "limit", "failed"]
    wan.table(sys.stdout, head, rows)
    return passes


def main() -> None:
    parser = suite.parser(__doc__, seconds=20)
    parser.add_argument("set", nargs="?", default="gcp3", choices=list(wan.SETS), help="the network")
    parser.add_argument("--write-rate", type=float, default=10, help="writes a second in each region")
    parser.add_argument("--list-rate", type=float, default=1, help="listings a second in each region")
    options = parser.parse_args()
    loopback = bool(networks.obstacle())
    print(suite.heading(options) + ("Distances are emulated on the loopback interface.\n" if loopback else ""))
    with networks.running(wan.Entangle, options.set, options, loopback=loopback) as system:
        passes = measure(system)
    sys.exit(0 if passes else 3)


if __name__ == "__main__":
    main()
