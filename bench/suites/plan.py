"""Compares the write latencies of `entangle cluster plan` with measurements in three emulated layouts.

The offline plan gets the emulator's round trips, and the online plan uses those that the members measure. One client in each region
with a full member writes new objects, one at a time, and the figure is their median. The autopilot is off, so there are no leases.
Exits with 3 if a plan is more than 15 % from a measurement.
"""

import argparse
import concurrent.futures
import dataclasses
import functools
import json
import os
import statistics
import sys
from typing import Any

import wan
from harness.polling import eventually
from support import networks, suite
from support.regional import call, connect, timed_ms

ERROR_MAX = 0.15
SIZES = {"small": 1 << 10, "large": 129 << 10}
# Writes that open the congestion windows, and are not counted.
WARM_UP = 5
INSIDE_REGION_MS = 1.0


@dataclasses.dataclass(frozen=True)
class Layout:
    """The region of each member, from rtt_aws.csv."""

    regions: list[str]
    arbiter: str | None = None

    def members(self) -> dict[str, str]:
        """The regions by member name. Each member gets a network namespace of that name."""
        return {f"node-{number}": region for number, region in enumerate(self.regions, 1)}

    def matrix(self) -> networks.Matrix:
        between, members = wan.matrix("rtt_aws.csv"), self.members()
        return {a: {b: 0.0 if a == b else between[members[a]][members[b]] or INSIDE_REGION_MS for b in members} for a in members}

    def flags(self) -> list[str]:
        members = [f"--member={region}{',arbiter' if region == self.arbiter else ''}" for region in self.regions]
        inside = [f"--rtt={region}:{region}={INSIDE_REGION_MS}" for region in sorted(set(self.regions))]
        return [*members, *inside, f"--rtt-file={wan.HERE / 'rtt_aws.csv'}"]


LAYOUTS = {
    "three-regions": Layout(["us-east-1", "eu-west-1", "us-west-2"]),
    "2+2+1": Layout(["us-east-1", "us-east-1", "us-west-2", "us-west-2", "eu-west-1"], arbiter="eu-west-1"),
    "five-regions": Layout(["us-east-1", "eu-west-1", "eu-central-1", "us-west-2", "ap-northeast-1"]),
}


class Cluster(wan.Entangle):
    """The base class has one region for each namespace. Here, members may share a region."""

    def __init__(self, *arguments: Any, layout: Layout) -> None:
        super().__init__(*arguments)
        self.layout = layout

    def region_of(self, namespace: str) -> str:
        return self.layout.members()[namespace]

    def role_flags(self, namespace: str) -> list[str]:
        return ["--role", "arbiter"] if self.region_of(namespace) == self.layout.arbiter else []

    def plan(self, *flags: str) -> dict[str, Any]:
        """The latencies by region, or nothing while one is unknown."""
        writes = json.loads(self.ask("node-1", "cluster", "plan", "--json", *flags))["writes"]
        return {row["region"]: row for row in writes} if all(row[f"{size}_us"] for row in writes for size in SIZES) else {}


def median_ms(cluster: Cluster, size: str, rounds: int, member: str) -> float:
    client, body = connect(cluster, member), os.urandom(SIZES[size])
    times = [timed_ms(call, client, "PUT", f"/plan/{member}/{size}-{number}", body) for number in range(WARM_UP + rounds)]
    return statistics.median(times[WARM_UP:])


def compare(layout: Layout, options: argparse.Namespace) -> list[tuple[str, str, float, list[float]]]:
    """Returns the region, the size, the measured milliseconds, and those of both plans."""
    writers = {region: member for member, region in layout.members().items() if region != layout.arbiter}
    with networks.running(functools.partial(Cluster, layout=layout), layout.matrix(), options, ["--offload"]) as cluster:
        call(connect(cluster, "node-1"), "PUT", "/plan")
        eventually("all round trips are measured", cluster.plan)
        with concurrent.futures.ThreadPoolExecutor(len(writers)) as pool:
            measured = {size: list(pool.map(functools.partial(median_ms, cluster, size, options.rounds), writers.values())) for size in SIZES}
        plans = [cluster.plan(*layout.flags()), cluster.plan()]
    return [
        (region, size, measured[size][at], [plan[region][f"{size}_us"] / 1000 for plan in plans])
        for at, region in enumerate(writers)
        for size in SIZES
    ]


def main() -> None:
    parser = suite.parser(__doc__, rounds=15)
    parser.add_argument("--layout", action="append", choices=LAYOUTS, help="may be repeated; default: all")
    options = parser.parse_args()
    print(suite.heading(options))
    rows, worst = [], 0.0
    for name in options.layout or LAYOUTS:
        wan.say(name)
        for region, size, measured, planned in compare(LAYOUTS[name], options):
            rows.append([name, region, size, f"{measured:.1f}", *(f"{ms:.1f} ({ms / measured - 1:+.0%})" for ms in planned)])
            worst = max(worst, *(abs(ms / measured - 1) for ms in planned))
    wan.table(sys.stdout, ["Layout", "Region", "Write", "Measured, ms", "Offline plan", "Online plan"], rows)
    print(f"The largest error is {worst:.1%}, and the limit is {ERROR_MAX:.0%}.")
    sys.exit(0 if worst <= ERROR_MAX else 3)


if __name__ == "__main__":
    main()
