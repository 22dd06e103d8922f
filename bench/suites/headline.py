"""Measures the README's performance table: Entangle through S3 with default settings, beside etcd.

The two systems alternate, and each round starts new clusters. Objects have 1 KiB.
It needs an otherwise idle machine, and takes about eight minutes after the build.
"""

import argparse
import functools
import os
import statistics
import sys
from collections.abc import Callable
from typing import Any

import saturation
import systems
import versus
import wan
from harness import peers
from harness.nodes import default_binary
from support import networks, rounds, stores, suite

ENTANGLE, ETCD = "Entangle", "etcd"
# Writes a second of all regions together.
LOW_RATE, HIGH_RATE = 60, 800
CLIENTS = 256
# The rows of the table: the title and the number format of each figure.
ROWS = {
    "gcp3 low": (f"Write latency, three regions, {LOW_RATE} writes a second, ms", ".0f"),
    "aws5 low": (f"Write latency, five regions, {LOW_RATE} writes a second, ms", ".0f"),
    "aws5 high": (f"Write latency, five regions, {HIGH_RATE} writes a second, ms", ".0f"),
    "gcp3 pause": ("Longest pause in writes after a node is killed, three regions, s", ".1f"),
    "put": (f"Writes a second, three local nodes, {CLIENTS} clients", ",.0f"),
    "get": (f"Linearizable reads a second, three local nodes, {CLIENTS} clients", ",.0f"),
}


def main() -> None:
    options = suite.parser(__doc__, rounds=3, seconds=6).parse_args()
    options.clients = CLIENTS
    networks.require()
    heading = suite.heading(options, default_binary(), peers.ETCD)
    missing: list[str] = []
    found = rounds.alternate([ENTANGLE, ETCD], options.rounds, functools.partial(measure, options=options), missing)
    if missing:
        raise SystemExit("\n".join(missing))
    print(f"# The README's table\n\n{heading}")
    print(f"Medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.\n")
    show(found[ENTANGLE], found[ETCD])


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    """Returns one round of all figures for one system."""
    three = in_regions(name, "gcp3", options, lambda system: latency(system, "low", LOW_RATE) | pause(system))
    five = in_regions(name, "aws5", options, lambda system: latency(system, "low", LOW_RATE) | latency(system, "high", HIGH_RATE))
    return three | five | throughput(name, options)


def in_regions(name: str, network: str, options: argparse.Namespace, act: Callable[[Any], rounds.Figures]) -> rounds.Figures:
    with networks.running(networks.Defaults if name == ENTANGLE else systems.Etcd, network, options) as system:
        figures = act(system)
    return {f"{network} {figure}": value for figure, value in figures.items()}


def latency(system: Any, load: str, rate: float) -> rounds.Figures:
    """Returns the mean of the regions' median write latencies, with all regions writing at once."""
    os.sync()
    regional_rate = rate / len(system.wan.regions)
    reports = wan.everywhere(system, "put", size="1KiB", rate=regional_rate, clients=128, warm_up=2, seconds=system.options.seconds)
    figures = rounds.regional(reports)
    return {load: figures["p50_ms"], f"{load} failed": figures["failed"]}


def pause(system: Any) -> rounds.Figures:
    """Kills the node in the best-connected region, which is etcd's leader."""
    killed = versus.fail_over(system, systems.best_leader(system.wan), system.options)
    return {"pause": max(killed["gap_ms"].values()) / 1000, "pause failed": killed["failed"]}


def throughput(name: str, options: argparse.Namespace) -> rounds.Figures:
    kind, api = (stores.Defaults, "s3") if name == ENTANGLE else (saturation.Etcd, "etcd")
    figures: rounds.Figures = {}
    with rounds.local_cluster(kind, saturation.NODES, options.folder) as store:
        for op in ("put", "get"):
            found = saturation.load(store, api, op, options)
            figures |= {op: found["per_second"], f"{op} failed": found["failed"]}
    return figures


def show(ours: rounds.Runs, etcd: rounds.Runs) -> None:
    """Prints the medians, as the README has them, and then the ranges and the failed requests."""
    medians, details = [], []
    for figure, (title, style) in ROWS.items():
        ratio = statistics.median(ours[number][figure] / etcd[number][figure] for number in ours)
        medians.append([title, rounds.median(ours, figure, style), rounds.median(etcd, figure, style), f"{ratio:.2f}"])
        spreads = [rounds.spread(ours, figure, style), rounds.spread(etcd, figure, style), rounds.ratio(ours, etcd, figure)]
        details.append([title, *spreads, *(rounds.total(runs, f"{figure} failed") for runs in (ours, etcd))])
    wan.table(sys.stdout, ["", ENTANGLE, ETCD, "Ratio"], medians)
    wan.table(sys.stdout, ["", ENTANGLE, ETCD, "Ratio", f"Failed: {ENTANGLE}", f"Failed: {ETCD}"], details)


if __name__ == "__main__":
    main()
