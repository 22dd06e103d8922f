"""Times whole jobs of delta-rs, restic and rclone in three emulated regions.

Entangle has a member in each region, and default settings. MinIO is one server in the region that is nearest to all. Each system starts
empty. In every round the regions run each job in turn, one at a time, so the autopilot's first decisions count too.
The jobs are those of train/record_jobs.py: appends of 100 rows, and trees of up to 120 files of up to 20 kB.
"""

import argparse
import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import wan
from harness import peers, processes
from harness.polling import eventually
from harness.signing import KEYS, Account
from support import networks, suite
from support.regional import call, connect

CLIENTS = pathlib.Path(os.environ.get("CLIENTS_DIR", pathlib.Path.home() / ".cache/entangle-clients"))
JOBS = ["delta-rs: append", "delta-rs: read the table", "restic: back up", "restic: restore", "rclone: upload changes", "rclone: mirror"]
# The seconds of each job's runs, by region.
Times = dict[str, dict[str, list[float]]]


class Minio:
    """One server on one directory."""

    def __init__(self, network: Any, _: pathlib.Path, folder: pathlib.Path, __: argparse.Namespace) -> None:
        self.wan, self.folder = network, folder
        self.region = min(network.regions, key=lambda region: sum(network.matrix[region].values()))
        self.processes: list[processes.Process] = []

    def start(self) -> None:
        # The network belongs to this run alone.
        command, variables = peers.minio(Account(wan.S3_PORT), [self.folder / "minio"], self.folder / "certs", host="")
        self.processes.append(processes.spawn(self.folder / "minio.log", self.wan.command(self.region, command), processes.environment(variables)))
        eventually("MinIO is ready", lambda: self.wan.get(self.region, wan.S3_PORT, "/minio/health/cluster")[0] == 200)

    def stop(self) -> None:
        processes.stop(*self.processes)


@contextlib.contextmanager
def worker(system: Any, region: str) -> Iterator[subprocess.Popen[str]]:
    """Starts the process that runs a region's jobs."""
    url = f"http://{system.wan.address(system.region) if isinstance(system, Minio) else '127.0.0.1'}:{wan.S3_PORT}"
    variables = {"AWS_ACCESS_KEY_ID": KEYS[0], "AWS_SECRET_ACCESS_KEY": KEYS[1], "AWS_REGION": "us-east-1", "AWS_ALLOW_HTTP": "true"}
    variables |= {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT": url, "PATH": f"{CLIENTS / 'programs'}:{os.environ['PATH']}"}
    command = [CLIENTS / "tables/bin/python", "-B", wan.HERE.parent / "train/time_jobs.py", system.wan.regions.index(region)]
    pipe, environment = subprocess.PIPE, processes.environment(variables)
    with subprocess.Popen(system.wan.command(region, command), cwd=system.folder, env=environment, stdin=pipe, stdout=pipe, text=True) as process:
        yield process


def run(process: subprocess.Popen[str], job: str) -> float:
    print(job, file=process.stdin, flush=True)
    if not process.stdout or not (line := process.stdout.readline()):
        raise SystemExit(f"the job {job!r} failed")
    return float(line)


def measure(system: Any, rounds: int) -> Times:
    regions = system.wan.regions
    for bucket in ("delta", "restic", "rclone"):
        call(connect(system, system.region if isinstance(system, Minio) else regions[0]), "PUT", f"/{bucket}")
    times: Times = {job: {region: [] for region in regions} for job in JOBS}
    with contextlib.ExitStack() as stack:
        workers = {region: stack.enter_context(worker(system, region)) for region in regions}
        run(workers[regions[0]], "prepare")
        for number in range(rounds):
            wan.say(f"-- {type(system).__name__}, round {number + 1}")
            for job in JOBS:
                for region, process in workers.items():
                    times[job][region].append(run(process, job))
    return times


def main() -> None:
    options = suite.parser(__doc__, rounds=3).parse_args()
    print(suite.heading(options, peers.MINIO))
    found = []
    for kind in (networks.Defaults, Minio):
        with networks.running(kind, "gcp3", options) as system:
            found.append(measure(system, options.rounds))
    regions, rows = wan.SETS["gcp3"][1], []
    for job in JOBS:
        means = [[statistics.mean(times[job][region]) for region in regions] for times in found]
        ours, theirs = (statistics.mean(of) for of in means)
        rows.append([job, *(f"{one:.2f} / {other:.2f}" for one, other in zip(*means, strict=True)), f"{ours:.2f} / {theirs:.2f}", f"{ours / theirs:.2f}"])
    print(f"Mean seconds at Entangle / at MinIO, which runs in {system.region}.\n")
    wan.table(sys.stdout, ["Job", *regions, "All", "Ratio"], rows)


if __name__ == "__main__":
    main()
