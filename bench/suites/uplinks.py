"""Saturates five AWS regions with writes, while all traffic that leaves a site shares one capped uplink: Entangle and etcd.

A leader sends every write to four members through its one uplink. Without a leader, each site sends only its own writes, so
the limit is five times as high if all sites write, and the same if only one does. Both cases are measured, each on a new
cluster. etcd has the best leader, and Entangle has default settings and receives S3 requests. Both get the same clients.

The columns of the sites show how much of each uplink was in use, with all headers. "Sent / due" divides the traffic of all
uplinks by four copies of each acknowledged body. It can be below 1 while members outside the quorum fall behind.

Exits with 3 if Entangle has less than 2.5 times etcd's rate with writers at all sites.
For a short run, use `--rounds 1 --writers all --warm-up 3 --seconds 8`.
"""

import argparse
import functools
import statistics
import sys
import types
from typing import Any

import systems
import wan
from harness.nodes import default_binary
from harness.peers import ETCD
from support import networks, rounds, suite
from support.full_links import Uplinks

RATIO_MIN = 2.5
MATRIX, SITES = wan.SETS["aws5"]


def main() -> None:
    options = arguments()
    networks.require()
    uplinks = Uplinks(options.mbit, options.queue_ms, options.kib, options.clients)
    kinds: dict[str, Any] = {name: {"entangle": networks.Defaults, "etcd": systems.Etcd}[name] for name in options.systems}
    if options.old:
        kinds["old build"] = functools.partial(networks.OtherBuild, program=options.old)
    leader = systems.best_leader(types.SimpleNamespace(matrix=wan.matrix(MATRIX), regions=SITES))
    print(suite.heading(options, default_binary(), *([ETCD] if "etcd" in kinds else [])))
    print(f"Each uplink carries {uplinks.mbit} Mbit/s and queues {uplinks.queue_ms} ms. etcd's leader is in {leader}; its TCP uses {networks.tcp()}.")
    print(f"Each writing site has {uplinks.clients} clients, and objects have {uplinks.kib} KiB.")
    print(f"Medians of {options.rounds} rounds of {options.seconds:g} s. p50 is the mean of the writing sites.\n")
    missing: list[str] = []
    has_missed = False
    for writers in options.writers:
        site = leader if writers == "leader" else None
        measure = functools.partial(measure_one, kinds=kinds, uplinks=uplinks, site=site, options=options)
        found = rounds.alternate(kinds, options.rounds, measure, missing)
        show(f"Writers in {site or 'all sites'}", found)
        if not site and (ratios := rounds.ratios(found.get("entangle", {}), found.get("etcd", {}), "per_second")):
            has_missed = statistics.median(run["per_second"] for run in ratios.values()) < RATIO_MIN
    sys.exit("\n".join(missing) or (3 if has_missed else 0))


def measure_one(name: str, kinds: dict[str, Any], uplinks: Uplinks, site: str | None, options: argparse.Namespace) -> rounds.Figures:
    return uplinks.measure(kinds[name], options, options.warm_up, options.seconds, site)


def show(title: str, found: dict[str, rounds.Runs]) -> None:
    rows = []
    for name, runs in found.items():
        row = [name, rounds.spread(runs, "per_second"), rounds.ratio(runs, found.get("etcd"), "per_second")]
        row += [rounds.median(runs, "p50_ms"), rounds.total(runs, "failed"), rounds.median(runs, "sent_ratio", ".2f")]
        rows.append(row + [rounds.median(runs, site, ".0%") for site in SITES])
    wan.table(sys.stdout, [title, "writes a second", "times etcd", "p50 ms", "failed", "sent / due", *SITES], rows)


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=5, seconds=18)
    parser.add_argument("--systems", nargs="+", choices=["entangle", "etcd"], default=["entangle", "etcd"])
    parser.add_argument("--writers", nargs="+", choices=["all", "leader"], default=["all", "leader"], help="the sites that write; default: both cases")
    parser.add_argument("--old", type=suite.absolute, metavar="BINARY", help="also measure this build, in the same rounds")
    parser.add_argument("--mbit", type=int, default=Uplinks.mbit, help="the cap of each uplink; default: %(default)s")
    parser.add_argument("--queue-ms", type=int, default=Uplinks.queue_ms, help="the longest queue before an uplink drops packets; default: %(default)s")
    parser.add_argument("--kib", type=int, default=Uplinks.kib, help="the object size in KiB; default: %(default)s")
    parser.add_argument("--clients", type=int, default=Uplinks.clients, help="at each writing site; default: %(default)s")
    parser.add_argument("--warm-up", type=float, default=6, help="seconds of load before each measurement; default: %(default)s")
    options = parser.parse_args()
    if min(options.mbit, options.kib, options.clients, options.rounds, options.seconds) <= 0:
        parser.error("--mbit, --kib, --clients, --rounds and --seconds must be positive")
    return options


if __name__ == "__main__":
    main()
