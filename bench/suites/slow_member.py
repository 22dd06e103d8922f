"""Makes each member in turn slow, and measures the clients of the other members. Entangle has default settings.

The faults are flushes that take 50 or 500 ms longer, flushes that hang, the loss of 20 % of the member's packets in each
direction, and a tenth of a core (10 ms of every 100). etcd gets the faults of flushes, by the same means, at its leader and
at the leader's nearest follower.

Each system has one cluster for each network. A trial waits until that cluster has recovered, and starts an open-loop load in
every region, also at the slow member. The fault begins 3 s later, and the measurement 3 s after that. Each region sends
40 requests a second to one bucket: PUTs of new 1 KiB objects, and GETs and listings of 100 others. For Entangle only, the regions
together also send four PUTs of 1 MiB a second. A request fails after 5 s, and counts with the time that it took.

A median is the mean of the regions' medians. A 99th percentile covers all their requests, and is the maximum if there are
under 100. A trial passes if no request fails, and if each median is at most 1.15 times, and each 99th percentile 1.5 times,
what it is with that member dead. A difference under 1 ms passes too, because leased reads take less than that.

The 64 trials take about 25 minutes and 7 GB. Repeat a doubtful one with more --seconds. The README's row needs only
`--networks gcp3 --faults 500ms`.
"""

import argparse
import contextlib
import csv
import dataclasses
import functools
import json
import os
import pathlib
import re
import statistics
import sys
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

import systems
import wan
from harness import peers
from harness.nodes import default_binary
from harness.polling import eventually
from support import impairments, networks, suite

ENTANGLE, ETCD = "entangle", "etcd"
DISK_FAULTS = ["50ms", "500ms", "hung"]
FAULTS = [*DISK_FAULTS, "loss", "cpu"]
SMALL_PUT, LARGE_PUT = "PUT 1 KiB", "PUT 1 MiB"
KINDS = {("small", "put"): SMALL_PUT, ("small", "update"): SMALL_PUT, ("large", "put"): LARGE_PUT, ("reads", "get"): "GET", ("reads", "list"): "listing"}
# The autopilot learns the load during the warm-up.
WARM_UP_S, LEAD_S, GRACE_S, TIMEOUT_S, RECOVERY_S_MAX = 15, 3, 3, 5, 300
REGIONAL_WRITE_RATE, REGIONAL_READ_RATE, TOTAL_LARGE_RATE = 14, 26, 4
OBJECTS: dict[str, Any] = {"objects": 100, "run": 1, "warm_up": 0}
RATIOS_MAX, NOISE_MS = {"median": 1.15, "p99": 1.5}, 1


class Request(NamedTuple):
    region: str
    kind: str
    # Since the onset of the fault.
    due_s: float
    ms: float
    failed: bool


@dataclasses.dataclass
class Trial:
    member: str
    fault: str
    # By kind of request, and then by a name from RATIOS_MAX.
    ms: dict[str, dict[str, float]]
    failed: int
    # Of the requests that were in progress during the grace period.
    onset_ms_max: float

    def misses(self, dead: "Trial") -> list[str]:
        found = ["errors"] if self.failed else []
        for kind, base in dead.ms.items():
            limits = {name: max(base[name] * ratio, base[name] + NOISE_MS) for name, ratio in RATIOS_MAX.items()}
            found += [f"{kind} {name}" for name, limit in limits.items() if self.ms[kind][name] > limit]
        return found


def main() -> None:
    options = arguments()
    networks.require()
    titles = {name: "Entangle" if name == ENTANGLE else suite.etcd_title() for name in options.systems}
    print(f"# One slow member\n\n{suite.heading(options, default_binary(), *([peers.ETCD] if ETCD in titles else []))}")
    print(f"Median / 99th percentile in ms at the other members, over {options.seconds:g} s.\n")
    missing, has_missed = list[str](), False
    for network in options.networks:
        found: dict[str, list[Trial]] = {name: [] for name in titles}
        for name, trials in found.items():
            with wan.noting_failure(f"the remaining trials of {name} in {network}", missing):
                for trial in measure(name, network, options):
                    wan.say(f"  {network}, {name}: " + " | ".join(cells(trial)))
                    trials.append(trial)
            if trials:
                print(f"## {titles[name]}, {network}\n")
                has_missed |= show(trials)
        show_worst(network, found, titles)
    sys.exit("\n".join(missing) or 3 * has_missed)


def measure(name: str, network: str, options: argparse.Namespace) -> Iterator[Trial]:
    kind = functools.partial(impairments.with_launcher, systems.Etcd if name == ETCD else networks.Defaults)
    with networks.running(kind, network, options) as system:
        regions = system.wan.regions
        wan.bench(system, regions[0], "get", requests=1, **OBJECTS)()
        yield summarise("", "none", load(system, "", "none", WARM_UP_S))
        if name == ETCD:
            follower = min((region for region in regions if region != system.leader), key=system.wan.matrix[system.leader].get)
            members = {"leader": system.leader, "follower": follower}
            faults = [fault for fault in options.impairments if fault in DISK_FAULTS]
        else:
            members = {region: region for region in regions if region in (options.members or regions)}
            faults = ["dead", *options.impairments]
        # In this order, a member's faults are far apart, so that they do not count as relapses.
        for fault in faults:
            for member, region in members.items():
                eventually("the cluster has recovered", lambda: has_recovered(system), RECOVERY_S_MAX, pause_s=0.5)
                yield summarise(member, fault, load(system, region, fault, LEAD_S))


def has_recovered(system: Any) -> bool:
    """Whether every member is in use again. A fault of a member that is still avoided would cost nothing."""
    regions = system.wan.regions
    if isinstance(system, systems.Etcd):
        return all(system.control(region, "put", "probe", "1") for region in regions) and bool(system.lead())
    for region in regions:
        (ready, _), (_, metrics) = (system.wan.get(region, wan.ADMIN_PORT, path) for path in ("/readyz", "/metrics"))
        if ready != 200 or re.search(r"^entangle_peer_slow\{.*\} 1", metrics, re.MULTILINE):
            return False
    return bool(json.loads(system.ask(regions[0], "status", "--json"))["status"]["health"]["cluster"]["state"] == "healthy")


def load(system: Any, victim: str, fault: str, lead_s: float) -> list[Request]:
    """Runs one trial, and returns the requests of the other regions."""
    regions, seconds = system.wan.regions, lead_s + GRACE_S + system.options.seconds
    write = "update" if system.options.overwrite else "put"
    # One generator for both would also read its new objects, whose directory is leased in some trials and not in others.
    loads: dict[str, tuple[str, str, float]] = {"small": (write, "1KiB", REGIONAL_WRITE_RATE), "reads": ("get=70,list=30", "1KiB", REGIONAL_READ_RATE)}
    if not isinstance(system, systems.Etcd):
        loads["large"] = "put", "1MiB", TOTAL_LARGE_RATE / len(regions)
    os.sync()
    running = {}
    for region in regions:
        for part, (op, size, rate) in loads.items():
            flags = {"size": size, "rate": rate, "clients": round(2 * rate * TIMEOUT_S), "seconds": seconds, "timeout": TIMEOUT_S}
            running[region, part] = wan.bench(system, region, op, log=log_of(system, region, part), **flags, **OBJECTS)
    others = [key for key in running if key[0] != victim]
    try:
        time.sleep(lead_s)
        onset = time.time()
        with impairments.FAULTS[fault](system, victim):
            for key in others:
                running.pop(key)()
    finally:
        for finish in running.values():
            with contextlib.suppress(wan.LoadFailed):
                finish()
    return [request for region, part in others for request in read_log(system, region, part, seconds, onset)]


def log_of(system: Any, region: str, part: str) -> pathlib.Path:
    return pathlib.Path(system.folder, f"{region}-{part}.csv")


def read_log(system: Any, region: str, part: str, seconds: float, onset: float) -> Iterator[Request]:
    log = log_of(system, region, part)
    rows = list(csv.DictReader(log.read_text().splitlines()))
    # The generator's clock starts after its preparations. It writes the log when its time is over and its last request has ended.
    began = log.stat().st_mtime - max(seconds, *(int(row["ended_us"]) / 1e6 for row in rows))
    for row in rows:
        due_us, ended_us = int(row["due_us"]), int(row["ended_us"])
        yield Request(region, KINDS[part, row["op"]], began + due_us / 1e6 - onset, (ended_us - due_us) / 1000, row["status"] != "200")


def summarise(member: str, fault: str, requests: list[Request]) -> Trial:
    measured, ms = [request for request in requests if request.due_s >= GRACE_S], {}
    for kind in dict.fromkeys(KINDS.values()):
        if chosen := [request for request in measured if request.kind == kind]:
            medians = [statistics.median(one.ms for one in chosen if one.region == region) for region in {one.region for one in chosen}]
            ms[kind] = {"median": statistics.mean(medians), "p99": sorted(one.ms for one in chosen)[len(chosen) * 99 // 100]}
    at_onset = max(request.ms for request in requests if -request.ms / 1000 < request.due_s < GRACE_S)
    return Trial(member, fault, ms, sum(request.failed for request in measured), at_onset)


def cells(trial: Trial) -> list[str]:
    latencies = [f"{ms['median']:,.1f} / {ms['p99']:,.1f}" for ms in trial.ms.values()]
    return [trial.member, trial.fault, *latencies, str(trial.failed), f"{trial.onset_ms_max:,.0f}"]


def show(trials: list[Trial]) -> bool:
    """Prints the trials of one cluster. Returns whether one has missed its target."""
    dead = {trial.member: trial for trial in trials if trial.fault == "dead"}
    rows, has_missed = [], False
    for trial in sorted(trials, key=lambda trial: trial.member):
        result = ""
        if dead and trial.fault in FAULTS:
            misses = trial.misses(dead[trial.member])
            result, has_missed = "MISSED: " + ", ".join(misses) if misses else "pass", has_missed or bool(misses)
        rows.append([*cells(trial), result])
    wan.table(sys.stdout, ["Member", "Fault", *trials[0].ms, "Failed", "Longest at the onset", "Result"], rows)
    return has_missed


def show_worst(network: str, found: dict[str, list[Trial]], titles: dict[str, str]) -> None:
    def worst(trials: list[Trial], fault: str) -> str:
        trial = max((trial for trial in trials if trial.fault == fault), key=lambda trial: trial.ms[SMALL_PUT]["median"], default=None)
        return f"{trial.ms[SMALL_PUT]['median']:,.0f} ({trial.member}, {trial.failed} failed)" if trial else ""

    rows = [[fault, *(worst(trials, fault) for trials in found.values())] for fault in DISK_FAULTS]
    if rows := [row for row in rows if any(row[1:])]:
        print(f"## One slow disk, at the worst member, {network}\n")
        wan.table(sys.stdout, [f"Median of {SMALL_PUT} in ms, by flush delay", *titles.values()], rows)
    sys.stdout.flush()


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, seconds=10)
    parser.add_argument("--systems", nargs="+", choices=[ENTANGLE, ETCD], default=[ENTANGLE, ETCD])
    parser.add_argument("--networks", nargs="+", choices=list(wan.SETS), default=["gcp3", "aws5"], help="default: gcp3 aws5")
    parser.add_argument("--faults", dest="impairments", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--members", nargs="+", metavar="REGION", help="the members of Entangle that become slow; default: all")
    parser.add_argument("--overwrite", action="store_true", help="small PUTs overwrite the keys that all regions read and list")
    options = parser.parse_args()
    regions = [region for network in options.networks for region in wan.SETS[network][1]]
    if not set(options.members or []) <= set(regions):
        parser.error(f"--members: the regions are {', '.join(regions)}")
    if options.seconds < 3:
        parser.error("--seconds must be at least 3, so that every region sends each kind of request")
    return options


if __name__ == "__main__":
    main()
