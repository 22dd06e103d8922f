"""Measures how writes scale from one group of three nodes to four such groups.

Each round starts both clusters anew. The clients are spread evenly over all nodes, whichever group holds their keys, so with four
groups three writes in four are forwarded.
Exits with 3 if the busiest of four groups' nodes needs more than half the CPU time per write, if a node's share is more than 15 %
off, or if a write fails without a cap. The capped part needs root and the cgroup controller `cpu`.
"""

import argparse
import concurrent.futures
import contextlib
import functools
import os
import pathlib
import re
import statistics
import sys
import time
from collections.abc import Iterator

import wan
from harness import nodes
from harness.nodes import default_binary
from harness.polling import eventually
from harness.ports import free_port
from harness.processes import Process, workspace
from support import rounds, suite

ONE, FOUR = "one group", "four groups"
GROUPS = {ONE: 1, FOUR: 4}
MEMBERS = 3
BUCKET = "scaled"
CPU_RATIO_MAX, SHARE_ERROR_MAX = 0.5, 0.15
# A longer period would stall a throttled node for long enough that the others suspect it.
CAP_PERIOD_US = 10_000
CGROUPS = pathlib.Path("/sys/fs/cgroup")


class Cluster(nodes.Cluster):
    """Groups of three on the loopback interface. The nodes of a group follow each other."""

    def __init__(self, folder: pathlib.Path, groups: int, options: argparse.Namespace) -> None:
        super().__init__(folder)
        self.options = options
        # At equal priority, the threads of twelve nodes leave the load generator too little time to keep its requests in flight.
        self.wrapper = ["nice", "-n", "15"]
        self.groups = ["root", *(f"group-{number}" for number in range(2, groups + 1))]
        self.admins: list[str] = []
        self.runs = 0

    def start(self) -> None:
        self.add_node("root-1", "--bootstrap")
        self.await_ready()
        for number in range(2, MEMBERS + 1):
            self.add_node(f"root-{number}", "--join", self.json("group", "token", "root")["token"])
            self.await_ready()
        eventually("the root has its members", lambda: sum(node["member"] for node in self.json("cluster", "nodes")["nodes"]) == MEMBERS, 120)
        if len(self.groups) == 1:
            self.json("bucket", "create", BUCKET)
            return
        for group in self.groups[1:]:
            for number, issued in enumerate(self.json("group", "add", group, "--members", MEMBERS)["tokens"], start=1):
                self.add_node(f"{group}-{number}", "--join", issued["token"])
        self.await_ready()
        eventually("all groups are active", lambda: all(group["state"] == "active" for group in self.json("group", "list")["groups"]), 120)
        self.json("location", "add", "all", "--groups", ",".join(self.groups), "--shards", len(self.groups))
        if not self.options.split:
            self.json("bucket", "create", BUCKET, "--location", "all")
            return
        self.json("bucket", "create", BUCKET)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            busy = pool.submit(self.load, self.options.rate)
            time.sleep(self.options.warm_up)
            self.json("bucket", "split", BUCKET, "--location", "all", "--yes")
            busy.result()

    def add_node(self, name: str, *flags: str) -> None:
        self.admins.append(f"127.0.0.1:{free_port()}")
        self.serve(name, "--name", name, "--memory", self.options.memory, *flags, admin=self.admins[-1])

    def await_ready(self) -> None:
        eventually("all nodes are ready", lambda: [nodes.admin_get(admin, "/readyz") for admin in self.admins], 120)

    def load(self, rate: float | None = None) -> rounds.Figures:
        """Measures writes in the steady state: the first and the last writes of many clients would distort a short run."""
        self.runs += 1
        warm_up, seconds, processes = self.options.warm_up, self.options.seconds, self.processes.values()
        load = ["--op", "put", "--size", "1KiB", "--clients", self.options.clients, "--warm-up", warm_up, "--seconds", seconds]
        load += ["--rate", rate] if rate else []
        targets = [f"--at=here={self.url(name)}" for name in self.processes]
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            running = pool.submit(self.json, "bench", "--bucket", BUCKET, "--run", self.runs, *load, *targets)
            time.sleep(warm_up)
            began, before = time.monotonic(), rounds.cpu_us(processes)
            time.sleep(seconds)
            used, elapsed = rounds.cpu_us_since(before, processes), time.monotonic() - began
            report = running.result()["bench"]
        if report["errors"]:
            wan.say(f"  failed writes: {report['errors']}")
        writes = report["per_second"] * elapsed
        if not writes:
            raise SystemExit("no write succeeded")
        figures = {"per_second": report["per_second"], "p50_ms": report["p50_us"] / 1000, "failed": sum(report["errors"].values())}
        figures |= {"busiest_us": max(used) / writes, "all_us": sum(used) / writes}
        return figures | {"busiest_cores": max(used) / elapsed / 1e6, "all_cores": sum(used) / elapsed / 1e6}

    def shares(self) -> rounds.Figures:
        """The smallest and the largest number of objects at a node, relative to an equal share."""

        def agreed() -> list[int] | None:
            counts = [objects_at(admin) for admin in self.admins]
            return counts if all(count and count == counts[at - at % MEMBERS] for at, count in enumerate(counts)) else None

        counts = eventually("the members of each group hold the same objects", agreed, 60)
        equal = statistics.mean(counts)
        return {"objects": equal * len(self.groups), "least_share": min(counts) / equal, "most_share": max(counts) / equal}


def objects_at(admin: str) -> int:
    found = re.search(rf'^entangle_bucket_objects{{bucket="{BUCKET}"}} (\S+)$', nodes.admin_get(admin, "/metrics"), re.MULTILINE)
    return round(float(found[1])) if found else 0


def cpu_controller() -> tuple[pathlib.Path, pathlib.Path, bool]:
    """Returns the cgroup in which caps are made, that of this process, and whether they are of version 2."""
    own = {names: path.lstrip("/") for _, names, path in (line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())}
    for names, path in own.items():
        if "cpu" in names.split(","):
            return CGROUPS / "cpu" / path, CGROUPS / "cpu" / path, False
    # In version 2, a cgroup with processes cannot give a controller to its children.
    return CGROUPS, CGROUPS / own.get("", ""), True


@contextlib.contextmanager
def capped(node: Process, cores: float) -> Iterator[None]:
    """Limits one node to a share of a core, in a new cgroup that holds no other process."""
    parent, home, is_unified = cpu_controller()
    cgroup, quota_us = parent / f"entangle-bench-{node.pid}", round(cores * CAP_PERIOD_US)
    cgroup.mkdir()
    try:
        if is_unified:
            (cgroup / "cpu.max").write_text(f"{quota_us} {CAP_PERIOD_US}")
        else:
            (cgroup / "cpu.cfs_period_us").write_text(str(CAP_PERIOD_US))
            (cgroup / "cpu.cfs_quota_us").write_text(str(quota_us))
        (cgroup / "cgroup.procs").write_text(str(node.pid))
        yield
    finally:
        if node.poll() is None:
            (home / "cgroup.procs").write_text(str(node.pid))
        cgroup.rmdir()


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    with workspace(options.folder) as folder, contextlib.closing(Cluster(folder, GROUPS[name], options)) as cluster:
        cluster.start()
        figures = {f"paced {figure}": value for figure, value in cluster.load(options.rate).items()}
        figures |= cluster.load() | cluster.shares()
        if not options.cap:
            return figures
        with contextlib.ExitStack() as stack:
            for node in cluster.processes.values():
                stack.enter_context(capped(node, options.cap))
            return figures | {f"capped {figure}": value for figure, value in cluster.load().items()}


def show_loads(title: str, prefix: str, found: dict[str, rounds.Runs]) -> None:
    rows = []
    for name, runs in found.items():
        row = [name]
        for figure in (f"{prefix}busiest_us", f"{prefix}per_second"):
            row += [rounds.spread(runs, figure), rounds.ratio(runs, found[ONE], figure)]
        row += [rounds.median(runs, f"{prefix}{figure}") for figure in ("all_us", "p50_ms")]
        row += [rounds.median(runs, f"{prefix}{figure}", ".2f") for figure in ("busiest_cores", "all_cores")]
        rows.append([*row, rounds.total(runs, f"{prefix}failed")])
    head = ["µs per write: busiest node", "times one group", "writes a second", "times one group", "µs per write: all nodes", "p50 ms"]
    wan.table(sys.stdout, [title, *head, "cores: busiest node", "cores: all nodes", "failed"], rows)


def show(found: dict[str, rounds.Runs], options: argparse.Namespace) -> bool:
    """Prints the results, and returns whether all requirements hold."""
    show_loads(f"{options.rate:g} writes a second", "paced ", found)
    show_loads("No cap", "", found)
    if options.cap:
        show_loads(f"{options.cap:g} cores per node", "capped ", found)
    one, four = found[ONE], found[FOUR]
    paced, ratio = (statistics.median(four[number][figure] / one[number][figure] for number in four) for figure in ("paced busiest_us", "busiest_us"))
    least, most = min(run["least_share"] for run in four.values()), max(run["most_share"] for run in four.values())
    shares = f"Each node holds {least:.1%} to {most:.1%} of an equal share of {rounds.median(four, 'objects')} objects"
    checks = {
        f"At the same rate, the busiest node needs {paced:.2f} of one group's CPU time per write; the limit is {CPU_RATIO_MAX}": paced <= CPU_RATIO_MAX,
        f"At full load without a cap, it needs {ratio:.2f}; the limit is the same": ratio <= CPU_RATIO_MAX,
        f"{shares}; the limit is {SHARE_ERROR_MAX:.0%} either way": max(1 - least, most - 1) <= SHARE_ERROR_MAX,
        "No write fails without a cap": not any(run["failed"] or run["paced failed"] for runs in found.values() for run in runs.values()),
    }
    for text, holds in checks.items():
        print(f"- {text}: {'pass' if holds else 'FAIL'}")
    return all(checks.values())


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=3, seconds=6)
    parser.add_argument("--warm-up", type=float, default=2, help="seconds of load before each measurement")
    parser.add_argument("--clients", type=int, default=768, help="in total, for either cluster")
    parser.add_argument("--rate", type=float, default=1000, help="writes a second in the first part, which both clusters must sustain")
    parser.add_argument("--cap", type=float, default=0.125, help="cores for each node, from 0.1; 0 leaves the capped part out")
    parser.add_argument("--split", action="store_true", help="create the bucket in one of the four groups, and split it under load")
    parser.add_argument("--memory", default="1GiB", help="the budget of each node")
    parser.set_defaults(folder="/dev/shm")
    options = parser.parse_args()
    if min(options.rounds, options.seconds, options.warm_up, options.clients, options.rate) <= 0:
        parser.error("--rounds, --seconds, --warm-up, --clients and --rate must be positive")
    if options.cap and not 0.1 <= options.cap < len(os.sched_getaffinity(0)) / (GROUPS[FOUR] * MEMBERS):
        parser.error("--cap must be at least 0.1, and twelve capped nodes must leave time for the load generator")
    if options.cap and not os.access(cpu_controller()[0], os.W_OK):
        parser.error("a cap needs root and the cgroup controller `cpu`; pass --cap 0")
    return options


def main() -> None:
    options = arguments()
    heading = suite.heading(options, default_binary())
    missing: list[str] = []
    found = rounds.alternate(GROUPS, options.rounds, functools.partial(measure, options=options), missing)
    if missing:
        sys.exit("\n".join(missing))
    print(f"# One group against four\n\n{heading}")
    print(f"{options.clients} clients at all nodes alike, 1 KiB. Medians and ranges of {options.rounds} rounds of {options.seconds:g} s.")
    print("Ratios are per round. All nodes and the load generator share the cores, so only capped nodes can show a gain in throughput.\n")
    sys.exit(0 if show(found, options) else 3)


if __name__ == "__main__":
    main()
