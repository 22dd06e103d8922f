"""Measures the CPU time that three members spend on a 1 KiB request, directly and through a gateway.

Each round starts a new cluster for each row. The new build generates all load, and the members run without autopilot.
"""

import argparse
import contextlib
import functools
import pathlib
import re
import sys
from typing import Any

import saturation
import wan
from harness import nodes, peers
from harness.polling import eventually
from support import rounds, stores, suite

OLD, DIRECT, GATEWAY, ETCD = "old, direct", "new, direct", "new, through a gateway", "etcd"
# The row that each row is compared with.
BASES = {DIRECT: OLD, GATEWAY: DIRECT}
OPERATIONS = {"put": "PUT", "get": "leased GET"}
WARM_UP_SECONDS = {"put": 1.5, "get": 0.5}


class Old(saturation.Dace):
    """Members of another build."""

    binary = pathlib.Path()

    def new_cluster(self) -> nodes.Cluster:
        cluster = super().new_cluster()
        cluster.binary = self.binary
        return cluster


KINDS = {OLD: Old, DIRECT: saturation.Dace, GATEWAY: saturation.Dace, ETCD: saturation.Etcd}


def main() -> None:
    options = arguments()
    Old.binary = options.old
    programs = {OLD: options.old, DIRECT: nodes.default_binary(), GATEWAY: nodes.default_binary(), ETCD: options.etcd and peers.ETCD}
    names = [name for name, program in programs.items() if program]
    heading = suite.heading(options, *(programs[name] for name in names if name != GATEWAY))
    missing: list[str] = []
    found = rounds.alternate(names, options.rounds, functools.partial(measure, options=options), missing)
    print(f"# CPU time of small requests\n\n{heading}")
    print(f"{options.clients} clients, 1 KiB. Medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.\n")
    show(found)
    sys.exit("\n".join(missing) or None)


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    with rounds.local_cluster(KINDS[name], saturation.NODES, options.folder) as store, contextlib.ExitStack() as stack:
        gateway = stack.enter_context(store.cluster.gateway(store.cluster.token("--gateway"))) if name == GATEWAY else None
        figures = load(store, gateway, "put", options)
        if name != ETCD:
            store.ask("cluster", "zone", "s3://entangle-bench", "--leases", "everyone", *store.remote)
            eventually("every member holds the lease", lambda: all(map(store.holds_lease, store.ports[: store.nodes])))
        return figures | load(store, gateway, "get", options)


def counts(gateway: nodes.Server) -> list[float]:
    """Returns the CPU time in microseconds, the batches and the batched requests so far."""
    counters = dict(re.findall(r"^entangle_gateway_(\w+)_total (\d+)$", nodes.admin_get(gateway.admin, "/metrics"), re.MULTILINE))
    return rounds.cpu_us([gateway.process]) + [float(counters.get(name, 0)) for name in ("batches", "batched_requests")]


def load(store: Any, gateway: nodes.Server | None, op: str, options: argparse.Namespace) -> rounds.Figures:
    generator = nodes.Program(store.folder, keys=stores.account(store).keys)
    ports = [gateway.account.port] if gateway else store.ports[: store.nodes]
    command = ["bench", "--api", store.api, "--op", op, "--size", "1KiB", "--objects", 500]
    command += ["--clients", options.clients, "--warm-up", 0, *(f"--at=here=http://127.0.0.1:{port}" for port in ports)]

    def run(seconds: float, number: int) -> Any:
        return generator.json(*command, "--seconds", seconds, "--run", number)["bench"]

    # The warm-up of the reads also writes their objects.
    run(WARM_UP_SECONDS[op], 1 if op == "put" else 2)
    before, gateway_before = rounds.cpu_us(store.processes), counts(gateway) if gateway else []
    report = run(options.seconds, 3 if op == "put" else 2)
    requests = max(1, report["requests"])
    figures = {"members_us": sum(rounds.cpu_us_since(before, store.processes)) / requests}
    figures |= {"per_second": report["per_second"], "p50_ms": report["p50_us"] / 1000, "failed": sum(report["errors"].values())}
    if gateway:
        used_us, batches, batched = (now - then for now, then in zip(counts(gateway), gateway_before, strict=True))
        figures |= {"gateway_us": used_us / requests, "per_batch": batched / max(1, batches)}
    return {f"{op} {figure}": value for figure, value in figures.items()}


def show(found: dict[str, rounds.Runs]) -> None:
    head = ["µs: members", "times the row above", "µs: gateway", "requests per batch", "a second", "times the row above", "times etcd", "p50 ms", "failed"]
    for op, title in OPERATIONS.items():
        rows = []
        for name, runs in found.items():
            cpu, rate = f"{op} members_us", f"{op} per_second"
            row = [name, rounds.spread(runs, cpu), rounds.ratio(runs, found.get(BASES.get(name, "")), cpu)]
            row += [rounds.median(runs, f"{op} {figure}") if name == GATEWAY else "" for figure in ("gateway_us", "per_batch")]
            row += [rounds.spread(runs, rate), rounds.ratio(runs, found.get(BASES.get(name, "")), rate), rounds.ratio(runs, found.get(ETCD), rate)]
            rows.append([*row, rounds.median(runs, f"{op} p50_ms", ".1f"), rounds.total(runs, f"{op} failed")])
        wan.table(sys.stdout, [title, *head], rows)


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=5, seconds=3)
    parser.add_argument("--old", type=suite.absolute, metavar="PROGRAM", help="also measure direct requests to this build")
    parser.add_argument("--etcd", action="store_true", help="also measure etcd, with linearizable reads")
    parser.add_argument("--clients", type=int, default=256)
    return parser.parse_args()


if __name__ == "__main__":
    main()
