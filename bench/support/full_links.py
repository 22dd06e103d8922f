"""Saturates capped links with writes, and samples the traffic and the CPU time meanwhile."""

import argparse
import concurrent.futures
import dataclasses
import os
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

import wan

from support import networks, rounds


class Sample(NamedTuple):
    # Those of `rounds.regional`, and the CPU time per write: `busiest_us` and `all_us`.
    figures: rounds.Figures
    mbit: dict[networks.Link, float]


@dataclasses.dataclass(frozen=True)
class Uplinks:
    """Five AWS regions, each with one capped uplink. The defaults are those of the README's table."""

    mbit: int = 20
    queue_ms: int = 50
    kib: int = 16
    # At each writing site. More clients only add latency, until etcd's requests time out.
    clients: int = 20

    def measure(self, kind: Any, options: argparse.Namespace, warm_up: float, seconds: float, site: str | None = None) -> rounds.Figures:
        """Writes at one site or at all. The figure named after a site is the share of its uplink that was in use."""
        # Without offload, each packet is queued and dropped by itself, and all headers count.
        flags = ["--uplink-mbit", self.mbit, "--queue-ms", self.queue_ms, *networks.TCP_BUFFERS]
        with networks.running(kind, "aws5", options, flags) as system:
            sites = system.wan.regions
            load = {"size": self.kib << 10, "clients": self.clients}
            figures, mbit = saturate(system, [site] if site else sites, system.to_load, load, warm_up, seconds)
        shares = {site: sum(rate for (sender, _), rate in mbit.items() if sender == site) / self.mbit for site in sites}
        due_mbit = figures["per_second"] * (self.kib << 10) * 8 / 1e6 * (len(sites) - 1)
        return figures | shares | {"sent_ratio": sum(mbit.values()) / due_mbit}


def saturate(system: Any, regions: Sequence[str], target: list[str], load: dict[str, int], warm_up: float, seconds: float) -> Sample:
    """Runs a closed loop of writes in each of the regions. `load` has the options of the load generator."""
    # The bucket exists beforehand, so that the generators of all regions start together.
    wan.everywhere(system, "put", to=target, clients=1, requests=1, warm_up=0)
    os.sync()
    nodes = system.processes.values()
    with concurrent.futures.ThreadPoolExecutor(len(regions)) as pool:
        running = {region: pool.submit(wan.bench(system, region, "put", to=target, warm_up=warm_up, seconds=seconds, **load)) for region in regions}
        # CPU time and link traffic are sampled while the load runs, because a pause would shrink the congestion windows.
        time.sleep(warm_up)
        began, cpu_before, bytes_before = time.monotonic(), rounds.cpu_us(nodes), system.wan.traffic()
        time.sleep(seconds)
        elapsed, used, bytes_after = time.monotonic() - began, rounds.cpu_us_since(cpu_before, nodes), system.wan.traffic()
        figures = rounds.regional({region: report.result() for region, report in running.items()})
    writes = max(1.0, figures["per_second"] * elapsed)
    mbit = {link: (sent - bytes_before[link]) * 8 / 1e6 / elapsed for link, sent in bytes_after.items()}
    return Sample(figures | {"busiest_us": max(used) / writes, "all_us": sum(used) / writes}, mbit)
