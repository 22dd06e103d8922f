"""Measures the CPU share of idle members in a local cluster of five: Entangle with default settings, and etcd."""

import argparse
import functools
import statistics
import sys
import time

import saturation
import wan
from harness.peers import ETCD
from support import rounds, stores, suite

SYSTEMS = {"Entangle": stores.Defaults, "etcd": saturation.Etcd}


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    with rounds.local_cluster(SYSTEMS[name], options.members, options.folder) as store:
        time.sleep(options.settle)
        began, before = time.monotonic(), rounds.cpu_us(store.processes)
        time.sleep(options.seconds)
        seconds, used = time.monotonic() - began, rounds.cpu_us_since(before, store.processes)
    percents = [100 * us / 1e6 / seconds for us in used]
    return {"mean": statistics.mean(percents), "busiest": max(percents)}


def main() -> None:
    parser = suite.parser(__doc__, rounds=3)
    parser.add_argument("--members", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement; CPU time is counted in steps of 10 ms")
    parser.add_argument("--settle", type=float, default=15, help="seconds between the last write and the measurement")
    options = parser.parse_args()
    print(suite.heading(options, ETCD))
    print(f"Percent of one core, medians and ranges of {options.rounds} rounds of {options.seconds:g} s.\n")
    missing: list[str] = []
    found = rounds.alternate(SYSTEMS, options.rounds, functools.partial(measure, options=options), missing)
    rows = [[name, rounds.spread(runs, "mean", ".2f"), rounds.spread(runs, "busiest", ".2f")] for name, runs in found.items()]
    wan.table(sys.stdout, [f"{options.members} idle members", "mean of the members", "busiest member"], rows)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
