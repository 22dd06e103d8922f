"""Cuts each link of five regions in turn, and compares write latency with the best remaining paths.

Exits with 3 if a region misses its target with relaying.
"""

import argparse
import csv
import itertools
import math
import pathlib
import statistics
import sys
import time
from typing import Any

import systems
import wan
from harness.peers import ETCD
from support import networks, suite

Link = tuple[str, str]
# Per region: the median latency in milliseconds, infinite if a write failed, and the latency that the remaining paths allow.
Outcome = dict[str, tuple[float, float]]
# Writes that are due this soon after a cut are not judged.
SETTLE_S = 2


class Direct(networks.Defaults):
    """Entangle with `--mesh-relay false`."""

    def serve(self, name: str, region: str, *arguments: str) -> None:
        super().serve(name, region, *arguments, "--mesh-relay", "false")


SYSTEMS = {"relaying": networks.Defaults, "direct": Direct, "etcd": systems.Etcd}


def limit_ms(network: wan.Wan, cut: list[Link], region: str) -> float:
    """The shorter of the round trip to a fast quorum and the trip around an echo quorum. A path has at most one relay."""

    def direct(a: str, b: str) -> float:
        return math.inf if (a, b) in cut or (b, a) in cut else (network.matrix[a][b] + network.matrix[b][a]) / 2

    def best(a: str, b: str) -> float:
        return min(direct(a, b), *(direct(a, via) + direct(via, b) for via in network.regions if via not in (a, b)))

    members = len(network.regions)
    pairs = itertools.combinations([other for other in network.regions if other != region], 2)
    echoes = [(best(region, a) + best(a, b) + best(b, region)) / 2 for a, b in pairs] if members == 5 else []
    return min([wan.nearest(best, region, network.regions, members // 2 + (members - 1) // 2), *echoes])


def median_ms(finish: Any, log: pathlib.Path) -> float:
    try:
        if finish()["errors"]:
            return math.inf
    except wan.LoadFailed:
        return math.inf
    rows = csv.DictReader(log.read_text().splitlines())
    return statistics.median((int(row["ended_us"]) - int(row["due_us"])) / 1e3 for row in rows)


def under_cut(system: Any, cut: list[Link], options: argparse.Namespace) -> Outcome:
    network = system.wan
    load = {"clients": 8, "rate": options.rate, "size": "1KiB", "warm_up": SETTLE_S, "seconds": options.seconds}
    logs = {region: system.folder / f"{region}.csv" for region in network.regions}
    for a, b in cut:
        network.call("ctl", "cut", a, b)
    running = {region: wan.bench(system, region, "put", log=log, **load) for region, log in logs.items()}
    outcome = {region: (median_ms(running[region], log), limit_ms(network, cut, region)) for region, log in logs.items()}
    network.call("ctl", "heal")
    wan.say(f"{type(system).__name__}, {cut}: {outcome}")
    time.sleep(options.rest)
    return outcome


def measure(system: Any, options: argparse.Namespace) -> dict[str, Outcome]:
    regions = system.wan.regions
    cuts: dict[str, list[Link]] = {"none": []}
    cuts |= {f"{a}, {b}": [(a, b)] for a, b in itertools.islice(itertools.combinations(regions, 2), options.links)}
    cuts[f"all but one of {regions[-1]}"] = [(regions[-1], other) for other in regions[1:-1]]
    # Creates the bucket.
    wan.bench(system, regions[0], "put", requests=1, warm_up=0)()
    return {name: under_cut(system, cut, options) for name, cut in cuts.items()}


def report(results: dict[str, dict[str, Outcome]], heading: str, path: pathlib.Path) -> bool:
    """Writes the table. Returns whether every region met the target in every run with relaying."""

    def shown(ms: float) -> str:
        return f"{ms:.0f}" if math.isfinite(ms) else "writes fail"

    rows, met = [], True
    for cut, outcome in next(iter(results.values())).items():
        row = [cut, shown(statistics.mean(limit for _, limit in outcome.values()))]
        for outcomes in results.values():
            medians = [ms for ms, _ in outcomes[cut].values()]
            row.append(f"{shown(statistics.mean(medians))} ({shown(max(medians))})" if math.isfinite(max(medians)) else "writes fail")
        judged = results.get("relaying", {}).get(cut, {})
        slow = [f"{region}: {shown(ms)} against {limit:.0f}" for region, (ms, limit) in judged.items() if ms > 1.1 * limit + 5]
        met &= not slow
        rows.append([*row, "; ".join(slow) or ("pass" if judged else "")])
    with path.open("w") as out:
        print(heading, file=out)
        print(f"Write latency in ms from {SETTLE_S} s after the cut: the mean of the regions' medians, and the slowest region.", file=out)
        print("The limit is what the best remaining paths allow. The target for each region is its limit + 10 % + 5 ms.\n", file=out)
        wan.table(out, ["cut link", "limit", *results, "target with relaying"], rows)
    return met


def main() -> None:
    parser = suite.parser(__doc__, seconds=3)
    parser.add_argument("--set", default="aws5", choices=list(wan.SETS), help="the regions")
    parser.add_argument("--systems", nargs="+", default=list(SYSTEMS), choices=list(SYSTEMS))
    parser.add_argument("--links", type=int, help="cut only so many of the links")
    parser.add_argument("--rest", type=float, default=8, help="seconds between cuts; with fewer, paths count as flapping")
    parser.add_argument("--rate", type=float, default=5, help="writes a second in each region")
    parser.add_argument("--out", type=pathlib.Path, default=pathlib.Path("bench-results"), help="where the table goes")
    options = parser.parse_args()
    networks.require()
    options.out.mkdir(parents=True, exist_ok=True)
    heading = suite.heading(options, *([ETCD] if "etcd" in options.systems and ETCD.exists() else []))
    missing: list[str] = []
    # One after the other: fifteen nodes would queue for two cores.
    results: dict[str, dict[str, Outcome]] = {}
    for name in options.systems:
        with wan.noting_failure(name, missing), networks.running(SYSTEMS[name], options.set, options) as system:
            results[name] = measure(system, options)
    if not results:
        sys.exit("\n".join(missing))
    met = report(results, heading, options.out / "mesh.md")
    print((options.out / "mesh.md").read_text(), end="")
    sys.exit("\n".join(missing) or (0 if met else 3))


if __name__ == "__main__":
    main()
