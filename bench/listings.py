"""Measures listings under writes from all regions, and their effect on the writers. Called by listings.sh."""

import argparse
import os
import pathlib
import signal
import statistics
import sys
import tempfile
from typing import Any

import wan
from loopback import Loopback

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
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(prog="bench/listings.sh", description=__doc__)
    parser.add_argument("set", nargs="?", default="gcp3", choices=list(wan.SETS), help="the network")
    parser.add_argument("--wan", default=os.environ.get("ENTANGLE_WAN"), metavar="PROGRAM", help="the emulator")
    parser.add_argument("--seconds", type=float, default=20, help="of each phase")
    parser.add_argument("--write-rate", type=float, default=10, help="writes a second in each region")
    parser.add_argument("--list-rate", type=float, default=1, help="listings a second in each region")
    parser.set_defaults(faults=None, leases=None, flush_ms=0)
    options = parser.parse_args(sys.argv[2:])
    try:
        wan.needs(options.wan)
    except wan.Unmet:
        options.wan = None
    file, regions = wan.SETS[options.set]
    report = wan.machine() | {"command": " ".join(["bench/listings.sh", *sys.argv[2:]])}
    print(wan.heading(report | {"peers": [] if options.wan else ["Distances emulated on the loopback"]}))
    with tempfile.TemporaryDirectory(prefix="entangle-listings-", dir=wan.FOLDER) as name:
        folder, matrix = pathlib.Path(name), wan.matrix(file)
        with wan.Wan(options.wan, matrix, regions, folder) if options.wan else Loopback(matrix, regions) as network:
            system = wan.Entangle(network, pathlib.Path(sys.argv[1]).resolve(), folder, options)
            passes = wan.measured(system, folder, measure)
    sys.exit(0 if passes else 3)


if __name__ == "__main__":
    main()
