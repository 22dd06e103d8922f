"""Compares the current build with the previous release. Called by previous.sh.

`saturation` loads three local nodes with native 1 KiB writes, beside Raft and etcd. `wan` measures S3 PUTs of 1 KiB
in three emulated GCP regions, at low and at high load. The current build generates all load, and both run without autopilot.
"""

import argparse
import functools
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
from typing import Any

import peers
import rounds
import saturation
import wan

PARTS = ["saturation", "wan"]
CURRENT, PREVIOUS = "current", "previous"


class PreviousLocal(saturation.Dace):
    """Local nodes of the previous release."""

    program = pathlib.Path()

    def run(self, at: int, command: list[Any], **variables: str) -> None:
        super().run(at, [self.program, *command[1:]], **variables)

    def ask(self, *command: Any) -> str:
        environment = peers.ENVIRONMENT | peers.CREDENTIALS
        return subprocess.run([self.program, *command], env=environment, capture_output=True, text=True, check=True).stdout


class PreviousRegional(wan.Entangle):
    """A node of the previous release in each region."""

    def start(self) -> None:
        super().start()
        # From here on the binary only generates load.
        self.binary = self.options.current / "entangle"


LOCAL = {CURRENT: saturation.Dace, "current, raft": saturation.Raft, PREVIOUS: PreviousLocal, "etcd": saturation.Etcd}


def saturate(name: str, options: argparse.Namespace) -> rounds.Figures:
    with rounds.local_cluster(LOCAL[name], saturation.NODES, options.folder) as store:
        before = rounds.cpu_us(store.processes)
        found = saturation.load(store, store.apis[0], "put", options)
        used = rounds.cpu_us_since(before, store.processes)
    # `used` includes the warm-up, so it gives only the busiest node's share of the measured CPU time.
    cpu = {"all_us": found["all"], "busiest_us": found["all"] * max(used) / sum(used)}
    return {"per_second": found["per_second"], "p50_ms": found["p50_us"] / 1000, "failed": found["failed"]} | cpu


def compare_saturation(options: argparse.Namespace, missing: list[str]) -> None:
    found = rounds.alternate(LOCAL, options.rounds, functools.partial(saturate, options=options), missing)
    rows = []
    for name, runs in found.items():
        row = [name, rounds.spread(runs, "per_second"), rounds.ratio(found.get(CURRENT, {}), runs, "per_second")]
        row += [rounds.median(runs, "p50_ms", ".1f"), rounds.total(runs, "failed")]
        rows.append([*row, rounds.spread(runs, "all_us"), rounds.spread(runs, "busiest_us")])
    title = f"three local nodes, {options.clients} clients"
    wan.table(sys.stdout, [title, "writes a second", "current / this", "p50 ms", "failed", "µs: all nodes", "µs: busiest node"], rows)


def wan_rates(options: argparse.Namespace) -> dict[str, float]:
    """Returns the writes a second of all regions together, by the name of the load."""
    return {"low": options.low_rate, "high": options.high_rate}


def write_at_each_rate(system: wan.Entangle) -> rounds.Figures:
    options = system.options
    figures: rounds.Figures = {}
    os.sync()
    for load, rate in wan_rates(options).items():
        regional_rate = rate / len(system.wan.regions)
        # With this many clients, a write waits for a free client only when latency exceeds 750 ms.
        clients = max(32, round(regional_rate * 0.75))
        reports = wan.everywhere(system, "put", size="1KiB", rate=regional_rate, clients=clients, warm_up=2, seconds=options.seconds)
        figures |= {f"{load} {figure}": value for figure, value in rounds.regional(reports).items()}
    return figures


def measure_wan(name: str, options: argparse.Namespace) -> rounds.Figures:
    kind, binaries = (wan.Entangle, options.current) if name == CURRENT else (PreviousRegional, options.previous)
    file, regions = wan.SETS["gcp3"]
    with tempfile.TemporaryDirectory(prefix="entangle-previous-", dir=options.folder) as place:
        folder = pathlib.Path(place)
        with wan.Wan(options.wan, wan.matrix(file), regions, folder) as network:
            return wan.measured(kind(network, binaries, folder, options), folder, write_at_each_rate)


def compare_wan(options: argparse.Namespace, missing: list[str]) -> None:
    found = rounds.alternate([CURRENT, PREVIOUS], options.rounds, functools.partial(measure_wan, options=options), missing)
    rows = []
    for load, rate in wan_rates(options).items():
        for name, runs in found.items():
            row = [f"{rate:,g} writes a second: {name}", rounds.median(runs, f"{load} per_second")]
            for figure in (f"{load} p50_ms", f"{load} p99_ms"):
                row += [rounds.spread(runs, figure, ".1f"), rounds.ratio(runs, found.get(PREVIOUS), figure)]
            rows.append([*row, rounds.total(runs, f"{load} failed")])
    head = ["gcp3, mean of the regions", "completed a second", "p50 ms", "times previous", "p99 ms", "times previous", "failed"]
    wan.table(sys.stdout, head, rows)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/previous.sh", description=__doc__)
    for name in (CURRENT, PREVIOUS, "etcd"):
        parser.add_argument(name, type=lambda text: pathlib.Path(text).resolve(), help=argparse.SUPPRESS)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--wan", default=os.environ.get("ENTANGLE_WAN"), metavar="PROGRAM", help="the emulator")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    parser.add_argument("--clients", type=int, default=256, help="at saturation")
    parser.add_argument("--low-rate", type=float, default=30, help="writes a second of all regions together, at low load")
    parser.add_argument("--high-rate", type=float, default=2000, help="the same at high load")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", default=wan.FOLDER, help="where the nodes keep their data")
    parser.set_defaults(faults=None, leases=None, flush_ms=0)
    return parser.parse_args()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = arguments()
    peers.BINARIES, PreviousLocal.program = options.current, options.previous / "entangle"
    saturation.Etcd.program = options.etcd / "etcd"
    notes = [wan.file_system(options.folder), f"Previous: {wan.version(PreviousLocal.program)}"]
    if "saturation" in options.parts:
        notes.append(wan.version(saturation.Etcd.program))
    print(wan.heading(wan.machine() | {"command": " ".join(["bench/previous.sh", *sys.argv[4:]]), "peers": notes}))
    print(f"Medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round; µs are CPU time per write.\n")
    missing: list[str] = []
    if "saturation" in options.parts:
        wan.say("-- saturation")
        compare_saturation(options, missing)
    if "wan" in options.parts:
        wan.say("-- wan")
        with wan.noting_failure("wan", missing):
            wan.needs(options.wan)
            compare_wan(options, missing)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
