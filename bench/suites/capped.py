"""Saturates three GCP regions with writes over links of 100 Mbit/s: Entangle, Raft and etcd.

Each directed link has its own cap, so a node can send at the full rate to each of its two peers; `uplinks` caps their sum.
A leader's links each carry every write. Without a leader, a link carries only the writes of the region that sends on it.
Raft and etcd have the best leader. Entangle and Raft receive native writes.
"""

import argparse
import functools
import resource
import sys
from typing import Any

import systems
import wan
from harness.peers import ETCD
from support import full_links, networks, rounds, suite

SYSTEMS = ["dace", "raft", "etcd"]
KIB = 1024
# A leader holds the writes of all three regions, and a node queues at most 4,096.
CLIENTS_MAX = 1024
# Each region keeps as many bytes in flight as a link carries in this time, which exceeds the longest round trip.
IN_FLIGHT_SECONDS = 0.33


def clients_per_region(kib: int, options: argparse.Namespace) -> int:
    in_flight_bytes = options.mbit * 1e6 / 8 * IN_FLIGHT_SECONDS
    return options.clients or max(4, min(CLIENTS_MAX, round(in_flight_bytes / (kib * KIB))))


def saturate(system: Any, kib: int, options: argparse.Namespace) -> rounds.Figures:
    target = system.to_load if isinstance(system, systems.Etcd) else [*system.to_load, "--api", "native"]
    load = {"size": kib * KIB, "clients": clients_per_region(kib, options)}
    figures, mbit = full_links.saturate(system, system.wan.regions, target, load, options.warm_up, options.seconds)
    return figures | {"link_mbit": max(mbit.values())}


def measure(name: str, kib: int, options: argparse.Namespace) -> rounds.Figures:
    # Offload keeps the emulator's share of the cores small.
    flags = ["--offload", "--mbit", options.mbit, "--queue-ms", options.queue_ms, *networks.TCP_BUFFERS]
    with networks.running(systems.SYSTEMS[name], "gcp3", options, flags) as system:
        return saturate(system, kib, options)


def show(title: str, found: dict[str, rounds.Runs]) -> None:
    rows = []
    for name, runs in found.items():
        row = [name, rounds.spread(runs, "per_second"), rounds.ratio(runs, found.get("etcd"), "per_second")]
        row += [rounds.median(runs, "p50_ms"), rounds.total(runs, "failed")]
        rows.append(row + [rounds.median(runs, figure) for figure in ("busiest_us", "all_us", "link_mbit")])
    head = [title, "writes a second", "times etcd", "p50 ms", "failed", "µs: busiest node", "µs: all nodes", "busiest link, Mbit/s"]
    wan.table(sys.stdout, head, rows)


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=3, seconds=10)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--kib", nargs="+", type=int, default=[1, 16], help="object sizes in KiB")
    parser.add_argument("--mbit", type=int, default=100, help="the cap of each directed link")
    parser.add_argument("--queue-ms", type=int, default=50, help="the longest queue before a link drops packets")
    parser.add_argument("--clients", type=int, help=f"in each region; default: enough to fill a link, at most {CLIENTS_MAX}")
    parser.add_argument("--warm-up", type=float, default=5, help="seconds of load before each measurement")
    options = parser.parse_args()
    if min(*options.kib, options.mbit, options.rounds, options.seconds) <= 0:
        parser.error("--kib, --mbit, --rounds and --seconds must be positive")
    return options


def main() -> None:
    options = arguments()
    networks.require()
    # Each client has a connection of its own, and the usual soft limit is 1,024 files.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(suite.heading(options, *([ETCD] if "etcd" in options.systems else [])))
    print(f"Each directed link carries {options.mbit} Mbit/s and queues {options.queue_ms} ms. etcd's TCP uses {networks.tcp()}.")
    print(f"Medians of {options.rounds} rounds of {options.seconds:g} s. p50 is the mean of the regions; µs are CPU time per write.\n")
    missing: list[str] = []
    for kib in options.kib:
        wan.say(f"-- {kib} KiB")
        found = rounds.alternate(options.systems, options.rounds, functools.partial(measure, kib=kib, options=options), missing)
        show(f"{kib} KiB, {clients_per_region(kib, options):,} clients per region", found)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
