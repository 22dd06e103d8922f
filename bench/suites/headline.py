"""Measures the README's performance table: Entangle through S3 with default settings, beside etcd.

The systems alternate, and each round starts new clusters. Objects have 1 KiB unless a row names another size. This build
generates all load. It needs an otherwise idle machine; use --rows and --rounds for a shorter run. If a row fails, the
other rows of its round still count.

A local write rate covers 200,000 new objects with random keys, for etcd too, so that it includes compaction and archiving.
etcd has no request IDs, so its plain writes count for both rows of local writes. Entangle keeps the outcome of a request for
15 minutes, so the row with request IDs includes the cost of storing outcomes, but not of removing them.

The row of the uplinks is the first case of `bench/run.sh uplinks`. It warms up for --seconds, and measures three times as long.
"""

import argparse
import contextlib
import functools
import os
import sys
from collections.abc import Iterator, Sequence
from typing import Any

import saturation
import systems
import versus
import wan
from harness import peers
from harness.nodes import default_binary
from support import networks, rounds, stores, suite
from support.full_links import Uplinks

ENTANGLE, ETCD, OLD = "Entangle", "etcd", "Old build"
# Writes a second of all regions together.
LOW_RATE, HIGH_RATE, LARGE_RATE = 60, 800, 6
CLIENTS = 256
UPLINKS = Uplinks()
# The rows of the table: the title and the number format of each figure.
ROWS = {
    "gcp3-low": (f"Write latency, three regions, {LOW_RATE} writes a second, ms", ".0f"),
    "aws5-low": (f"Write latency, five regions, {LOW_RATE} writes a second, ms", ".0f"),
    "aws5-high": (f"Write latency, five regions, {HIGH_RATE} writes a second, ms", ".0f"),
    "gcp3-1mib": (f"Write latency of 1 MiB, three regions, {LARGE_RATE} writes a second, ms", ".0f"),
    "pause": ("Longest pause in writes after a node is killed, three regions, s", ".1f"),
    "uplinks": (f"Writes of {UPLINKS.kib} KiB a second, five regions with uplinks of {UPLINKS.mbit} Mbit/s", ",.0f"),
    "put": (f"Sustained writes a second, three local nodes, {CLIENTS} clients", ",.0f"),
    "put-ids": (f"Sustained writes a second with request IDs, three local nodes, {CLIENTS} clients", ",.0f"),
    "get": (f"Linearizable reads a second, three local nodes, {CLIENTS} clients", ",.0f"),
}
# The rows that share a cluster, in the order of their loads.
REGIONAL = {"gcp3": ["gcp3-low", "pause"], "aws5": ["aws5-low", "aws5-high"]}
# Each of these has a cluster of its own, so that no row pays for the background work of another.
LOCAL = ["put", "put-ids", "get"]
# The duration of a load that runs only because a chosen row follows it.
PREPARATION_SECONDS = 1


def main() -> None:
    options = arguments()
    if any(row not in LOCAL for row in options.rows):
        networks.require()
    titles = {ENTANGLE: ENTANGLE, ETCD: suite.etcd_title()} | ({OLD: OLD} if options.old else {})
    heading = suite.heading(options, default_binary(), peers.ETCD)
    old = f" The old build is {wan.version(options.old)}." if options.old else ""
    missing: list[str] = []
    found = rounds.alternate(titles, options.rounds, functools.partial(measure, options=options, missing=missing), missing)
    if ENTANGLE in found:
        print(f"# The README's table\n\n{heading}")
        print(f"Medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.{old}")
        print(f"Sustained rates cover {options.writes:,} writes with random keys.\n")
        show(found, titles, options.rows)
        for failure in missing:
            print(f"{failure}\n")
    sys.exit("\n".join(missing) or None)


def measure(name: str, options: argparse.Namespace, missing: list[str]) -> rounds.Figures:
    """Returns one round of the chosen rows for one system. Rows that fail are added to `missing` instead."""
    if name != ETCD:
        return measure_rows(name, options.rows, options, missing)
    sources = {row: "put" if row == "put-ids" else row for row in options.rows}
    figures = measure_rows(name, list(sources.values()), options, missing)
    return {row + part: figures[source + part] for row, source in sources.items() if source in figures for part in ("", " failed")}


def measure_rows(name: str, chosen: Sequence[str], options: argparse.Namespace, missing: list[str]) -> rounds.Figures:
    def attempt(what: str) -> contextlib.AbstractContextManager[None]:
        return wan.noting_failure(f"{what} of {name} in one round", missing)

    regional_kind, local_kind = kinds(name, options)
    figures: rounds.Figures = {}
    for network, rows in REGIONAL.items():
        if loads := list(plan(rows, chosen, options.seconds)):
            with attempt(network), networks.running(regional_kind, network, options) as system:
                for row, seconds in loads:
                    with attempt(row):
                        figures |= pause(system) if row == "pause" else latency(system, row, seconds)
    if "gcp3-1mib" in chosen:
        with attempt("gcp3-1mib"):
            figures |= large_latency(regional_kind, options)
    if "uplinks" in chosen:
        with attempt("uplinks"):
            found = UPLINKS.measure(regional_kind, options, options.seconds, 3 * options.seconds)
            figures |= {"uplinks": found["per_second"], "uplinks failed": found["failed"]}
    for row in LOCAL:
        if row in chosen:
            with attempt(row), rounds.local_cluster(local_kind, saturation.NODES, options.folder) as store:
                figures |= throughput(store, row, options)
    return {figure: value for figure, value in figures.items() if figure.removesuffix(" failed") in chosen}


def kinds(name: str, options: argparse.Namespace) -> tuple[Any, Any]:
    """Returns what starts a system in regions, and what starts it on the loopback interface."""
    if name == OLD:
        return functools.partial(networks.OtherBuild, program=options.old), functools.partial(stores.OtherBuild, program=options.old)
    return (systems.Etcd, saturation.Etcd) if name == ETCD else (networks.Defaults, stores.Defaults)


def plan(rows: Sequence[str], chosen: Sequence[str], seconds: float) -> Iterator[tuple[str, float]]:
    """Yields the loads of one cluster and their durations. A row gets a warm cluster even if the row before it is not chosen."""
    for at, row in enumerate(rows):
        if row in chosen:
            yield row, seconds
        elif any(later in chosen for later in rows[at:]):
            yield row, PREPARATION_SECONDS


def latency(system: Any, row: str, seconds: float) -> rounds.Figures:
    """Returns the mean of the regions' median write latencies, with all regions writing at once."""
    os.sync()
    regional_rate = (HIGH_RATE if row == "aws5-high" else LOW_RATE) / len(system.wan.regions)
    figures = rounds.regional(wan.everywhere(system, "put", size="1KiB", rate=regional_rate, clients=128, warm_up=2, seconds=seconds))
    return {row: figures["p50_ms"], f"{row} failed": figures["failed"]}


def large_latency(kind: Any, options: argparse.Namespace) -> rounds.Figures:
    """Like `latency`, in a network with offload: otherwise the emulator's time per packet would count."""
    with networks.running(kind, "gcp3", options, ["--offload", *networks.TCP_BUFFERS]) as system:
        os.sync()
        load = {"size": "1MiB", "rate": LARGE_RATE / len(system.wan.regions), "clients": 16, "warm_up": 4, "seconds": options.seconds}
        figures = rounds.regional(wan.everywhere(system, "put", **load))
    return {"gcp3-1mib": figures["p50_ms"], "gcp3-1mib failed": figures["failed"]}


def pause(system: Any) -> rounds.Figures:
    """Kills the node in the best-connected region, which is etcd's leader."""
    killed = versus.fail_over(system, systems.best_leader(system.wan), system.options)
    return {"pause": max(killed["gap_ms"].values()) / 1000, "pause failed": killed["failed"]}


def throughput(store: Any, row: str, options: argparse.Namespace) -> rounds.Figures:
    def load(op: str, seconds: float = 0, **more: Any) -> Any:
        return saturation.load(store, store.api, op, argparse.Namespace(clients=CLIENTS, seconds=seconds), **more)

    if row == "get":
        load("put", PREPARATION_SECONDS)
        found = load("get", options.seconds)
    else:
        found = load("put", requests=options.writes, flags=["--random-keys", *(["--request-ids"] if row == "put-ids" else [])])
    return {row: found["per_second"], f"{row} failed": found["failed"]}


def show(found: dict[str, rounds.Runs], titles: dict[str, str], chosen: Sequence[str]) -> None:
    """Prints the medians, as the README has them, then the ranges, the rounds and the failed requests, and then the worst round under load."""
    ours, others = found[ENTANGLE], [name for name in found if name != ENTANGLE]
    head = ["", ENTANGLE, *(cell for name in others for cell in (titles[name], "Ratio" if name == ETCD else "Ratio to old"))]
    medians, details = [], []
    for row in chosen:
        title, style = ROWS[row]
        measured = {name: rounds.having(runs, row) for name, runs in found.items()}
        columns = [(measured[ENTANGLE], style)]
        for name in others:
            columns += [(measured[name], style), (rounds.ratios(ours, found[name], row), ".2f")]
        medians.append([title, *(rounds.median(runs, row, form) if runs else "" for runs, form in columns)])
        spreads = [rounds.spread(runs, row, form) if runs else "" for runs, form in columns]
        counts = " / ".join(str(len(runs)) for runs in measured.values())
        details.append([title, *spreads, counts, *(rounds.total(runs, f"{row} failed") if runs else "" for runs in measured.values())])
    wan.table(sys.stdout, head, medians)
    wan.table(sys.stdout, [*head, "Rounds", *(f"Failed: {titles[name]}" for name in found)], details)
    if "aws5-high" in chosen and (ratios := rounds.ratios(ours, found.get(ETCD, {}), "aws5-high")):
        worst = max(run["aws5-high"] for run in ratios.values())
        print(f"In the worst of {len(ratios)} rounds at {HIGH_RATE} writes a second, Entangle had {worst:.2f} times the latency of {titles[ETCD]}.\n")


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=5, seconds=6)
    parser.add_argument("--rows", nargs="+", choices=list(ROWS), default=list(ROWS), metavar="ROW", help="some of %(choices)s; default: all")
    parser.add_argument("--writes", type=int, default=200_000, help="of each sustained rate; default: %(default)s")
    parser.add_argument("--old", type=suite.absolute, metavar="BINARY", help="also measure this build, in the same rounds")
    options = parser.parse_args()
    if options.writes <= 0:
        parser.error("--writes must be positive")
    if options.old and not os.access(options.old, os.X_OK):
        parser.error(f"--old: {options.old} is not a program")
    options.rows = [row for row in ROWS if row in options.rows]
    return options


if __name__ == "__main__":
    main()
