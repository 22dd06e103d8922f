"""Measures the autopilot against no autopilot, Raft and etcd.

Each system has a network of its own. They run at the same time, except with contended keys. Exits with 3 if a target is missed.
"""

import argparse
import concurrent.futures
import csv
import pathlib
import statistics
import sys
from typing import Any

import systems
import wan
from harness.peers import ETCD
from support import networks, suite

# When each request was due, in seconds, and its latency in milliseconds.
Samples = list[tuple[float, float]]
LOADS = {
    "sun": "follow the sun, 95 % reads",
    "writes": "writes only",
    "uniform": "half reads, half writes",
    "neighbour": "",
    "hot": "five contended keys",
}
# The most that the autopilot's latency may be, as a multiple of the best other system's.
TARGETS = {"sun": 0.5, "hot": 1.05}
OBJECTS = {"objects": 1000, "run": 1}
# All regions write five keys. The first seconds do not count.
HOT_KEYS, HOT_WARM_UP = {"objects": 5, "pick": "uniform", "run": 3}, 5


class Autopilot(systems.DaceTwoFaults):
    """Entangle with default settings, unless `--mode` is given."""

    def start(self) -> None:
        self.autopilot = self.options.mode
        super().start()


SYSTEMS = {"autopilot": Autopilot, "off": systems.DaceTwoFaults, "raft": systems.Raft, "etcd": systems.Etcd}


def run(system: Any, jobs: list[tuple[str, str, dict[str, Any]]], seconds: float) -> list[Samples]:
    """Runs loads at once, each given as region, operations and options."""
    logs = [system.folder / f"load-{number}.csv" for number in range(len(jobs))]
    running = [
        wan.bench(system, region, op, log=log, clients=64, warm_up=0, seconds=seconds, **options)
        for (region, op, options), log in zip(jobs, logs, strict=True)
    ]
    if errors := [report["errors"] for report in [finish() for finish in running] if report["errors"]]:
        wan.say(f"  requests failed, and count with the time that they took: {errors}")
    rows = [list(csv.DictReader(log.read_text().splitlines())) for log in logs]
    return [[(int(row["due_us"]) / 1e6, (int(row["ended_us"]) - int(row["due_us"])) / 1e3) for row in log] for log in rows]


def measure(system: Any, options: argparse.Namespace) -> dict[str, Samples]:
    regions, phase, found = system.wan.regions, options.phase, {}
    if "neighbour" in options.loads and isinstance(system, systems.DaceTwoFaults):
        jobs = [(regions[-1], "get", {"objects": 1, "run": 2, "rate": 5}), (regions[0], "put", {"rate": 5})]
        found["neighbour reads"], found["neighbour writes"] = run(system, jobs, min(phase, 40))
    wan.bench(system, regions[0], "get", clients=64, requests=1, warm_up=0, **OBJECTS)()
    each = {"rate": options.rate / len(regions)}
    if not isinstance(system, systems.Raft | systems.Etcd):
        for load, op, more in [("writes", "put", {}), ("uniform", "get=50,update=50", OBJECTS)]:
            if load in options.loads:
                found[load] = [one for log in run(system, [(region, op, each | more) for region in regions], phase / 2) for one in log]
    if "hot" in options.loads:
        wan.bench(system, regions[0], "get", clients=64, requests=1, warm_up=0, **HOT_KEYS)()
        hot = [(region, "update", HOT_KEYS | {"rate": options.hot_rate / len(regions)}) for region in regions]
        logs = run(system, hot, HOT_WARM_UP + phase / 4)
        found["hot"] = [(due, ms) for log in logs for due, ms in log if due >= HOT_WARM_UP]
    if "sun" in options.loads:
        found["sun"] = []
        for number, region in enumerate(regions):
            [samples] = run(system, [(region, "get=95,update=5", OBJECTS | {"rate": options.rate})], phase)
            found["sun"] += [(number * phase + due, ms) for due, ms in samples]
    return found


def measure_system(name: str, options: argparse.Namespace) -> dict[str, Samples]:
    with networks.running(SYSTEMS[name], options.set, options) as system:
        return measure(system, options)


def report(results: dict[str, dict[str, Samples]], heading: str, path: pathlib.Path) -> bool:
    """Writes the table. Returns whether every target that was measured is met."""
    means = {name: {load: statistics.mean(ms for _, ms in log) for load, log in loads.items()} for name, loads in results.items()}
    own, rows, met = means.get("autopilot", {}), [], True
    titles = {load: title for load, title in LOADS.items() if title} | {"neighbour writes": "writes beside a leased prefix"}
    for load, title in titles.items():
        others = [found[load] for name, found in means.items() if name != "autopilot" and load in found]
        share = TARGETS.get(load, 1.03)
        verdict = "" if load not in own or not others else "pass" if own[load] <= share * min(others) else "FAIL"
        met &= verdict != "FAIL"
        if any(load in found for found in means.values()):
            rows.append([title, *(f"{found[load]:.1f}" if load in found else "" for found in means.values()), f"{share} x", verdict])
    with path.open("w") as out:
        print(heading, file=out)
        wan.table(out, ["mean latency, ms", *means, "target against the best other", ""], rows)
        if reads := results.get("autopilot", {}).get("neighbour reads"):
            # A read that is twice as fast as the first ones has crossed no link.
            remote_ms = min(ms for _, ms in reads[:3])
            local_s = min((due for due, ms in reads if ms < remote_ms / 2), default=float("inf"))
            met &= local_s <= 30
            print(f"At 5 reads a second, reads became local after {local_s:.1f} s (target: 30 s).", file=out)
    return met


def plot(results: dict[str, dict[str, Samples]], path: pathlib.Path) -> None:
    try:
        import plots
    except ImportError:
        wan.say("no plot: matplotlib is missing")
        return
    figure, axis = plots.pyplot.subplots(figsize=(7, 3), layout="constrained")
    for name, loads in results.items():
        steps: dict[int, list[float]] = {}
        for due, ms in loads.get("sun", []):
            steps.setdefault(int(due) // 2 * 2, []).append(ms)
        style = plots.style({"autopilot": "dace", "off": "dace-f2"}.get(name, name)) | {"label": name}
        axis.plot(sorted(steps), [statistics.mean(steps[at]) for at in sorted(steps)], **style)
    axis.set(xlabel="seconds; the load moves to the next region with each phase", ylabel="mean latency, ms", ylim=(0, None))
    axis.legend(frameon=False)
    figure.savefig(path)


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--set", default="gcp3", choices=list(wan.SETS), help="the regions")
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="some of %(default)s")
    parser.add_argument("--loads", default="sun,writes,uniform,neighbour", help="some of %(default)s,hot")
    parser.add_argument("--mode", default="", help="the autopilot's mode, instead of the default")
    parser.add_argument("--phase", type=float, default=120, help="seconds that the load stays in a region")
    parser.add_argument("--rate", type=float, default=60, help="requests a second in all")
    parser.add_argument("--hot-rate", type=float, default=500, help="writes a second of the contended keys")
    parser.add_argument("--out", type=pathlib.Path, default=pathlib.Path("bench-results"), help="where the table and the plot go")
    options = parser.parse_args()
    options.systems, options.loads = options.systems.split(","), options.loads.split(",")
    if unknown := (set(options.systems) - set(SYSTEMS)) | (set(options.loads) - set(LOADS)):
        parser.error(f"unknown system or load: {', '.join(sorted(unknown))}")
    options.out.mkdir(parents=True, exist_ok=True)
    networks.require()
    heading = suite.heading(options, *([ETCD] if "etcd" in options.systems and ETCD.exists() else []))
    missing: list[str] = []
    results: dict[str, dict[str, Samples]] = {}
    # Contended keys keep the CPU busy, so the systems take turns.
    for names in [[name] for name in options.systems] if "hot" in options.loads else [options.systems]:
        # Processes, because a network is named after the process that creates it.
        with concurrent.futures.ProcessPoolExecutor(len(names)) as pool:
            for name, result in {name: pool.submit(measure_system, name, options) for name in names}.items():
                with wan.noting_failure(name, missing):
                    results[name] = result.result()
    met = report(results, heading, options.out / "autopilot.md")
    plot(results, options.out / "autopilot.svg")
    print((options.out / "autopilot.md").read_text(), end="")
    sys.exit("\n".join(missing) or (0 if met else 3))


if __name__ == "__main__":
    main()
