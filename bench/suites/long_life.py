"""Overwrites the same keys on three members, and measures what grows: data directories, joins, backups, memory and open files."""

import argparse
import contextlib
import os
import shutil
import statistics
import sys
import time
from pathlib import Path

import wan
from harness import nodes
from harness.polling import until
from support import suite

MEMBERS = ["n0", "n1", "n2"]
BACKUP = ["backup", "--to", "repository", "--key-file", "backup.key"]
# The archive is in `vault`. The journal fills and is trimmed within `disk.journal`, so it is shown apart.
PARTS = {"state": "state*", "ledger": "ledger", "journal": "epochs"}


def used(directory: Path, pattern: str) -> int:
    total = 0
    for path in (path for part in directory.glob(pattern) for path in part.rglob("*")):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def overwrite(cluster: nodes.Cluster, options: argparse.Namespace, count: int) -> None:
    cluster.run("bench", "--op", "update", "--objects", options.keys, "--run", 1, "--size", "100B", "--clients", 256, "--warm-up", 0, "--requests", count)


def timed_backup(cluster: nodes.Cluster, options: argparse.Namespace) -> float:
    overwrite(cluster, options, options.keys)
    began = time.monotonic()
    cluster.run(*BACKUP)
    return time.monotonic() - began


def timed_join(cluster: nodes.Cluster, name: str) -> float:
    began = time.monotonic()
    cluster.add_member(name)
    cluster.wait_ready(name)
    seconds = time.monotonic() - began
    cluster.retry("cluster", "remove", name)
    cluster.kill(name)
    shutil.rmtree(cluster.directory / name)
    return seconds


def measure(cluster: nodes.Cluster, options: argparse.Namespace, stage: int) -> dict[str, float]:
    until("the ledger is archived", lambda: cluster.json("ledger", "retention")["local_entries"] < 40_000, 600, 1)
    time.sleep(options.settle)
    archive, pids = cluster.json("ledger", "retention"), [cluster.processes[name].pid for name in MEMBERS]
    figures = {f"{part}, MB": statistics.mean(used(cluster.directory / name, pattern) for name in MEMBERS) / 1e6 for part, pattern in PARTS.items()}
    figures["all but the archive, MB"] = statistics.mean(used(cluster.directory, name) - used(cluster.directory / name, "vault") for name in MEMBERS) / 1e6
    figures["archive, bytes per entry"] = archive["bytes"] / archive["entries"]
    figures["resident memory, MB"] = statistics.mean(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids) * 4096 / 1e6
    figures["open files"] = statistics.mean(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids)
    cluster.run(*BACKUP)
    figures["incremental backup, s"] = statistics.median(timed_backup(cluster, options) for _ in range(options.rounds))
    figures["until a new member serves, s"] = statistics.median(timed_join(cluster, f"new{stage}-{round}") for round in range(options.rounds))
    return figures


def main() -> None:
    parser = suite.parser(__doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("--writes", type=int, nargs=2, default=[500_000, 5_000_000], help="after how many writes to measure")
    parser.add_argument("--settle", type=float, default=30, help="seconds between the last write and the measurement")
    options = parser.parse_args()
    print(suite.heading(options))
    print(f"Means of three members. Times are medians of {options.rounds} rounds; a backup follows {options.keys:,} writes.\n")
    options.folder.mkdir(parents=True, exist_ok=True)
    with nodes.temporary_cluster(None, len(MEMBERS), options.folder) as cluster:
        (cluster.directory / "backup.key").write_text(os.urandom(32).hex())
        overwrite(cluster, options, options.writes[0])
        first = measure(cluster, options, 0)
        overwrite(cluster, options, options.writes[1] - options.writes[0])
        last = measure(cluster, options, 1)
    rows = [[name, f"{first[name]:.2f}", f"{last[name]:.2f}", f"{last[name] / first[name]:.2f}"] for name in first]
    wan.table(sys.stdout, ["after so many writes", *(f"{count:,}" for count in options.writes), "ratio"], rows)
    growth = (last["all but the archive, MB"] - first["all but the archive, MB"]) * 1e6 / (options.writes[1] - options.writes[0])
    print(f"Outside the archive, a data directory grew by {growth:.1f} bytes a write.")


if __name__ == "__main__":
    main()
