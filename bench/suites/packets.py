"""Compares the packets that two builds send, and the latency and failover that go with them.

Five members with default settings run in emulated AWS regions. The emulator counts every IP packet between them.
The new build generates all load, which is S3 PUTs of 1 KiB.
"""

import argparse
import functools
import pathlib
import statistics
import sys
import time
from typing import Any

import versus
import wan
from harness.nodes import default_binary
from support import networks, rounds, suite

NEW, OLD = "new", "old"
# Writes a second of all regions together.
LOW_RATE = 25
SETTLE_SECONDS = 5


class Cluster(networks.Defaults):
    """A member in each region, with the autopilot in its default mode. A killed member can be restarted."""

    def __init__(self, *arguments: Any, program: pathlib.Path) -> None:
        super().__init__(*arguments)
        self.program = self.binary = program

    def start(self) -> None:
        super().start()
        # From here on, `binary` only generates load.
        self.binary = default_binary()

    def restart(self, region: str) -> None:
        self.processes[region].wait()
        self.binary = self.program
        ports = ["--s3", f"127.0.0.1:{wan.S3_PORT}", "--admin", f"127.0.0.1:{wan.ADMIN_PORT}"]
        self.serve(region, region, "--mesh", f"{self.wan.address(region)}:{wan.MESH_PORT}", *ports)
        self.binary = default_binary()
        self.until_ready(region)

    def packets(self) -> int:
        """Returns the packets that all links have carried so far."""
        return sum(self.wan.counts("packets"))


def main() -> None:
    options = arguments()
    networks.require()
    heading = suite.heading(options, default_binary(), options.old)
    missing: list[str] = []
    found = rounds.alternate([NEW, OLD], options.rounds, functools.partial(measure, options=options), missing)
    if missing:
        raise SystemExit("\n".join(missing))
    print(f"# Packets of five members\n\n{heading}")
    rows = [
        [title, *(rounds.median(found[name], figure, style) for name in (NEW, OLD)), rounds.ratio(found[NEW], found[OLD], figure)]
        for figure, (title, style) in titles(options).items()
    ]
    wan.table(sys.stdout, ["Five AWS regions", NEW, OLD, "ratio (range of the rounds)"], rows)


def titles(options: argparse.Namespace) -> dict[str, tuple[str, str]]:
    """Returns the title and the number format of each figure."""
    rows = {
        "idle packets": ("Idle: packets a second from each member to each other", ".1f"),
        "idle cpu": ("Idle: percent of a core per member", ".2f"),
    }
    for rate in (LOW_RATE, *options.rates):
        rows[f"{rate} packets"] = (f"{rate:,} writes a second: packets per write", ".1f")
        rows[f"{rate} cpu"] = (f"{rate:,} writes a second: CPU time of all members per write, ms", ".2f")
        rows[f"{rate} p50"] = (f"{rate:,} writes a second: mean of the regions' median latencies, ms", ".1f")
    if options.kills:
        rows["pause"] = (f"Longest pause in any region after a kill, mean of {options.kills} kills, ms", ".0f")
    return rows | {"failed": ("Failed writes", ".0f")}


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    kind = functools.partial(Cluster, program=options.old if name == OLD else default_binary())
    with networks.running(kind, "aws5", options) as cluster:
        return all_figures(cluster)


def all_figures(cluster: Cluster) -> rounds.Figures:
    wan.bench(cluster, cluster.wan.regions[0], "put", objects=1, requests=1, warm_up=0)()
    time.sleep(SETTLE_SECONDS)
    parts = [idle(cluster), *(load(cluster, rate) for rate in (LOW_RATE, *cluster.options.rates)), kills(cluster)]
    figures = {figure: value for part in parts for figure, value in part.items()}
    return figures | {"failed": sum(part.get("failed", 0) for part in parts)}


def idle(cluster: Cluster) -> rounds.Figures:
    members = cluster.processes.values()
    began, packets, cpu = time.monotonic(), cluster.packets(), rounds.cpu_us(members)
    time.sleep(cluster.options.seconds)
    seconds, packets, cpu = time.monotonic() - began, cluster.packets() - packets, rounds.cpu_us_since(cpu, members)
    links = len(members) * (len(members) - 1)
    return {"idle packets": packets / links / seconds, "idle cpu": statistics.mean(cpu) / 1e4 / seconds}


def load(cluster: Cluster, rate: int) -> rounds.Figures:
    members = cluster.processes.values()
    packets, cpu = cluster.packets(), rounds.cpu_us(members)
    each = {"rate": rate / len(members), "clients": max(8, rate // 5), "size": "1KiB"}
    reports: dict[str, dict[str, Any]] = wan.everywhere(cluster, "put", warm_up=0, seconds=cluster.options.seconds, **each)
    packets, cpu = cluster.packets() - packets, rounds.cpu_us_since(cpu, members)
    writes, found = sum(report["requests"] for report in reports.values()), rounds.regional(reports)
    return {
        f"{rate} done": found["per_second"],
        f"{rate} packets": packets / writes,
        f"{rate} cpu": sum(cpu) / 1000 / writes,
        f"{rate} p50": found["p50_ms"],
        "failed": found["failed"],
    }


def kills(cluster: Cluster) -> rounds.Figures:
    """Kills members one after the other, and restarts each before the next."""
    versus.AFTER = 3
    results = []
    for victim in cluster.wan.regions[: cluster.options.kills]:
        results.append(versus.fail_over(cluster, victim, cluster.options))
        cluster.restart(victim)
        # The other members must have their links to it, and must have measured them.
        time.sleep(2)
    if not results:
        return {}
    pauses = [max(result["gap_ms"].values()) for result in results]
    wan.say("  pauses, ms: " + ", ".join(f"{pause:.0f}" for pause in pauses))
    return {"pause": statistics.mean(pauses), "failed": sum(result["failed"] for result in results)}


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=1, seconds=10)
    parser.add_argument("old", type=suite.absolute, help="the program to compare this build with")
    parser.add_argument("--rates", type=int, nargs="+", default=[500], help="writes a second of all regions together")
    parser.add_argument("--kills", type=int, choices=range(6), default=4, help="how many members are killed in turn")
    return parser.parse_args()


if __name__ == "__main__":
    main()
