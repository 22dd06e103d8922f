"""Saturates three GCP regions with writes over links of 100 Mbit/s: Entangle, Raft and etcd. Called by capped.sh.

The emulator caps each directed link, not a node's uplink, so a node can send at the full rate to each of its two peers.
A leader's links each carry every write. Without a leader, a link carries only the writes of the region that sends on it.
Raft and etcd have the best leader. Entangle and Raft receive native writes.
"""

import argparse
import concurrent.futures
import functools
import json
import os
import pathlib
import resource
import signal
import sys
import tempfile
import time
from typing import Any, Self

import rounds
import systems
import wan

SYSTEMS = ["dace", "raft", "etcd"]
KIB = 1024
# A leader holds the writes of all three regions, and a node queues at most 4,096.
CLIENTS_MAX = 1024
# Each region keeps as many bytes in flight as a link carries in this time, which exceeds the longest round trip.
IN_FLIGHT_SECONDS = 0.33
# The kernel's default limits would hold etcd's TCP connections below the cap at these round trips.
TCP_BUFFERS = [f"net.ipv4.{name}=4096 131072 {64 * KIB * KIB}" for name in ("tcp_rmem", "tcp_wmem")]


class CappedWan(wan.Wan):
    """The GCP regions, with a cap on each directed link."""

    def __init__(self, folder: pathlib.Path, options: argparse.Namespace) -> None:
        file, regions = wan.SETS["gcp3"]
        super().__init__(options.wan, wan.matrix(file), regions, folder)
        self.options = options

    def __enter__(self) -> Self:
        # Offload keeps the emulator's share of the cores small.
        flags = ["--offload", "--mbit", self.options.mbit, "--queue-ms", self.options.queue_ms]
        for setting in TCP_BUFFERS:
            flags += ["--sysctl", setting]
        self.call("up", "--matrix", self.file, "--regions", ",".join(self.regions), "--daemon", *flags)
        return self

    def bytes_carried(self) -> list[int]:
        shown = json.loads(self.call("show", "--json"))
        return [link["stats"]["bytes"] for link in (shown["links"] if isinstance(shown, dict) else shown)]


def clients_per_region(kib: int, options: argparse.Namespace) -> int:
    in_flight_bytes = options.mbit * 1e6 / 8 * IN_FLIGHT_SECONDS
    return options.clients or max(4, min(CLIENTS_MAX, round(in_flight_bytes / (kib * KIB))))


def saturate(system: Any, kib: int, options: argparse.Namespace) -> rounds.Figures:
    target = system.to_load if isinstance(system, systems.Etcd) else [*system.to_load, "--api", "native"]
    # The bucket exists beforehand, so that the generators of all regions start together.
    wan.everywhere(system, "put", to=target, clients=1, requests=1, warm_up=0)
    os.sync()
    load = {"size": kib * KIB, "clients": clients_per_region(kib, options), "warm_up": options.warm_up, "seconds": options.seconds}
    nodes = system.processes.values()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        reports = pool.submit(wan.everywhere, system, "put", to=target, **load)
        # CPU time and link traffic are sampled while the load runs, because a pause would shrink the congestion windows.
        time.sleep(options.warm_up)
        began, cpu_before, bytes_before = time.monotonic(), rounds.cpu_us(nodes), system.wan.bytes_carried()
        time.sleep(options.seconds)
        seconds, used, bytes_after = time.monotonic() - began, rounds.cpu_us_since(cpu_before, nodes), system.wan.bytes_carried()
        figures = rounds.regional(reports.result())
    writes = max(1.0, figures["per_second"] * seconds)
    busiest_link = max(now - then for now, then in zip(bytes_after, bytes_before, strict=True))
    return figures | {"busiest_us": max(used) / writes, "all_us": sum(used) / writes, "link_mbit": busiest_link * 8 / 1e6 / seconds}


def measure(name: str, kib: int, options: argparse.Namespace) -> rounds.Figures:
    with tempfile.TemporaryDirectory(prefix="entangle-capped-", dir=options.folder) as place:
        folder = pathlib.Path(place)
        with CappedWan(folder, options) as network:
            system = systems.SYSTEMS[name](network, options.binaries.resolve(), folder, options)
            return wan.measured(system, folder, lambda started: saturate(started, kib, options))


def show(title: str, found: dict[str, rounds.Runs]) -> None:
    rows = []
    for name, runs in found.items():
        row = [name, rounds.spread(runs, "per_second"), rounds.ratio(runs, found.get("etcd"), "per_second")]
        row += [rounds.median(runs, "p50_ms"), rounds.total(runs, "failed")]
        rows.append(row + [rounds.median(runs, figure) for figure in ("busiest_us", "all_us", "link_mbit")])
    head = [title, "writes a second", "times etcd", "p50 ms", "failed", "µs: busiest node", "µs: all nodes", "busiest link, Mbit/s"]
    wan.table(sys.stdout, head, rows)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/capped.sh", description=__doc__)
    for name in ("binaries", "etcd"):
        parser.add_argument(name, type=lambda text: pathlib.Path(text).resolve(), help=argparse.SUPPRESS)
    parser.add_argument("--wan", default=os.environ.get("ENTANGLE_WAN"), metavar="PROGRAM", help="the emulator")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--kib", nargs="+", type=int, default=[1, 16], help="object sizes in KiB")
    parser.add_argument("--mbit", type=int, default=100, help="the cap of each directed link")
    parser.add_argument("--queue-ms", type=int, default=50, help="the longest queue before a link drops packets")
    parser.add_argument("--clients", type=int, help=f"in each region; default: enough to fill a link, at most {CLIENTS_MAX}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="of each measurement")
    parser.add_argument("--warm-up", type=float, default=5, help="seconds of load before each measurement")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", default=wan.FOLDER, help="where the nodes keep their data")
    parser.set_defaults(flush_ms=0)
    options = parser.parse_args()
    if min(*options.kib, options.mbit, options.rounds, options.seconds) <= 0:
        parser.error("--kib, --mbit, --rounds and --seconds must be positive")
    return options


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = arguments()
    try:
        wan.needs(options.wan)
    except wan.Unmet as unmet:
        raise SystemExit(f"capped: {unmet}") from None
    # Each client has a connection of its own, and the usual soft limit is 1,024 files.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    notes = [wan.file_system(options.folder)] + ([wan.version(options.etcd / "etcd")] if "etcd" in options.systems else [])
    print(wan.heading(wan.machine() | {"command": " ".join(["bench/capped.sh", *sys.argv[3:]]), "peers": notes}))
    tcp = pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    print(f"Each directed link carries {options.mbit} Mbit/s and queues {options.queue_ms} ms. etcd's TCP uses {tcp}.")
    print(f"Medians of {options.rounds} rounds of {options.seconds:g} s. p50 is the mean of the regions; µs are CPU time per write.\n")
    missing: list[str] = []
    for kib in options.kib:
        wan.say(f"-- {kib} KiB")
        found = rounds.alternate(options.systems, options.rounds, functools.partial(measure, kib=kib, options=options), missing)
        show(f"{kib} KiB, {clients_per_region(kib, options):,} clients per region", found)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
