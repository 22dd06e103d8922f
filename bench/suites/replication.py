"""Measures replication to MinIO: how soon changes arrive, what a rule costs a writer, and the first copy against `rclone copy`.

arrival   Clients write 1 KiB at a fixed rate, half of it over their last keys. A relay puts MinIO 50 ms away. A change has arrived
          when MinIO acknowledges it, or a later version of its key. 99 % must arrive within 2 s of Entangle's acknowledgement.
writes    New clusters with and without a rule alternate. To set the CPU time of copying aside, latency is measured at a moderate rate,
          with MinIO in memory and at idle priority, and throughput after MinIO has been killed. A rule may cost 5 % of each.
first     Entangle and rclone copy a bucket from the same node to the same MinIO, directly and through the relay. The time runs from
          the start of the command to MinIO's time of the last object. rclone starts no transfer after --rclone-seconds, and its rate
          is that of what it has copied. Entangle must reach 0.9 times the rate of each rclone.

Targets apply to the median round. All programs share the cores.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import datetime
import functools
import hashlib
import itertools
import math
import os
import pathlib
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple
from xml.etree import ElementTree

import wan
from harness import peers, processes, signing
from harness.nodes import default_binary
from harness.polling import until
from harness.ports import free_port
from harness.signing import Account, Connection
from support import distant_store, rounds, stores, suite

ONE_WAY_MS, ARRIVAL_P99_MS_MAX, WRITE_COST_MAX, RCLONE_RATIO_MIN = 50, 2000, 0.05, 0.9
LAYOUTS = {"single node": 1, "three members": 3}
BUCKET, WRITERS, RECENT_KEYS = "source", 12, 20
WITHOUT, WITH, ENTANGLE = "without a rule", "with a rule", "Entangle"
RCLONES = {"rclone": [], "rclone, 32 transfers": ["--transfers=32", "--checkers=32"]}
RCLONE, RCLONE_OUT_OF_TIME = os.environ.get("ENTANGLE_RCLONE", "rclone"), 10
# Ends a run that hangs.
TIMEOUT_SECONDS = 600
COPY_NUMBERS = itertools.count()


class Write(NamedTuple):
    key: str
    etag: str
    acknowledged: float


@contextlib.contextmanager
def minio(parent: pathlib.Path, under: Sequence[str] = ()) -> Iterator[Account]:
    account = Account(free_port())
    with processes.workspace(parent) as folder:
        command, variables = peers.minio(account, [folder / "data"], folder / "certs")
        with peers.serving(account, folder / "minio.log", peers.Peer([*under, *command], variables)):
            yield account


def call(account: Account, method: str, target: str) -> bytes:
    with contextlib.closing(Connection(account)) as connection:
        reply = connection.call(method, target)
    assert reply.status == 200, f"{method} {target}: {reply.status} {reply.body[:300]!r}"
    return reply.body


def new_bucket(target: Account) -> str:
    name = f"copy-{next(COPY_NUMBERS)}"
    call(target, "PUT", f"/{name}")
    return name


def accounts(store: stores.Defaults) -> list[Account]:
    return [stores.account(store, at) for at in range(store.nodes)]


def add_rule(store: stores.Defaults, bucket: str, target: Account, url: str) -> None:
    credentials = store.folder / "target.credentials"
    credentials.touch(0o600)
    credentials.write_text(f"[default]\naws_access_key_id = {target.access_key}\naws_secret_access_key = {target.secret_key}\n")
    store.ask("replication", "add", f"s3://{bucket}", url, "--store-credentials", credentials)


def wait_copied(store: stores.Defaults, bucket: str) -> None:
    until(f"the copy of {bucket} is up to date", lambda: "up to date" in store.ask("replication", "status", bucket), TIMEOUT_SECONDS, pause_s=0.5)


def put_load(store: stores.Defaults, bucket: str, *flags: object) -> dict[str, Any]:
    members = [f"--at=here={account.url}" for account in accounts(store)]
    report: dict[str, Any] = store.cluster.json("bench", "--op", "put", "--bucket", bucket, *members, *flags)["bench"]
    assert not report["errors"], f"writes have failed: {report['errors']}"
    return report


def write_at_rate(account: Account, number: int, began: float, options: argparse.Namespace) -> list[Write]:
    """One writer's share of the load. It has keys of its own, so the order of their versions is known."""
    chance, writes = random.Random(number), []
    recent: collections.deque[str] = collections.deque(maxlen=RECENT_KEYS)
    with contextlib.closing(Connection(account)) as connection:
        for turn in range(number, int(options.rate * options.arrival_seconds), WRITERS):
            if recent and chance.random() < 0.5:
                key = chance.choice(recent)
            else:
                recent.append(key := f"{number}/{turn}")
            body = chance.randbytes(1024)
            time.sleep(max(0, began + turn / options.rate - time.monotonic()))
            reply = connection.call("PUT", f"/{BUCKET}/{key}", body)
            assert reply.status == 200, reply
            writes.append(Write(key, hashlib.md5(body, usedforsecurity=False).hexdigest(), time.monotonic()))
    return writes


def delays_ms(writes: list[Write], arrivals: dict[str, float]) -> list[float]:
    """Sorted. A version that was replaced before its turn arrives with its successor."""
    earliest: dict[str, float] = {}
    delays = []
    for write in reversed(writes):
        earliest[write.key] = min(arrivals.get(write.etag, math.inf), earliest.get(write.key, math.inf))
        assert earliest[write.key] < math.inf, f"the last version of {write.key} has not arrived"
        delays.append((earliest[write.key] - write.acknowledged) * 1000)
    return sorted(delays)


def measure_arrival(layout: str, options: argparse.Namespace) -> rounds.Figures:
    with (
        rounds.local_cluster(stores.Defaults, LAYOUTS[layout], options.folder) as store,
        minio(options.folder) as target,
        distant_store.relay(store.folder, target.port, ONE_WAY_MS) as relay,
        concurrent.futures.ThreadPoolExecutor(WRITERS) as pool,
    ):
        store.ask("bucket", "create", BUCKET)
        add_rule(store, BUCKET, target, f"{relay.url}/{new_bucket(target)}")
        wait_copied(store, BUCKET)
        write = functools.partial(write_at_rate, began=(began := time.monotonic()), options=options)
        writes = list(itertools.chain.from_iterable(pool.map(write, itertools.cycle(accounts(store)), range(WRITERS))))
        seconds = time.monotonic() - began
        wait_copied(store, BUCKET)
        delays = delays_ms(writes, relay.arrivals())
    percentiles = {name: delays[math.ceil(share * len(delays)) - 1] for name, share in (("p50", 0.5), ("p99", 0.99), ("max", 1))}
    return {"changes": len(writes), "rate": len(writes) / seconds} | percentiles


def arrival(options: argparse.Namespace, missing: list[str]) -> bool:
    print(f"## Arrival\n\nFrom the acknowledgement to the arrival, {ONE_WAY_MS} ms away. One run of {options.arrival_seconds:g} s.\n")
    found = rounds.alternate(LAYOUTS, 1, functools.partial(measure_arrival, options=options), missing)
    rows = [[layout, *(f"{value:,.0f}" for value in runs[0].values())] for layout, runs in found.items()]
    wan.table(sys.stdout, ["", "Changes", "Writes a second", "p50, ms", "p99, ms", "Longest, ms"], rows)
    # Writers that fall behind their schedule would make the target easier.
    return all(runs[0]["p99"] <= ARRIVAL_P99_MS_MAX and runs[0]["rate"] >= 0.95 * options.rate for runs in found.values())


def measure_writes(side: str, members: int, options: argparse.Namespace) -> rounds.Figures:
    with rounds.local_cluster(stores.Defaults, members, options.folder) as store:
        store.ask("bucket", "create", BUCKET)
        # MinIO runs on both sides, so that only the rule differs.
        with minio(pathlib.Path("/dev/shm"), under=["chrt", "--idle", "0"]) as target:
            copy = new_bucket(target)
            if side == WITH:
                add_rule(store, BUCKET, target, f"{target.url}/{copy}")
                wait_copied(store, BUCKET)
            paced = put_load(store, BUCKET, "--rate", options.moderate_rate, "--seconds", options.seconds)
            if side == WITH:
                wait_copied(store, BUCKET)
        saturated = put_load(store, BUCKET, "--clients", 96, "--seconds", options.seconds)
    return {"p50, ms": paced["p50_us"] / 1000, "p99, ms": paced["p99_us"] / 1000, "writes a second": saturated["per_second"]}


def writes(options: argparse.Namespace, missing: list[str]) -> bool:
    print(f"## Writes\n\nPUTs of 1 KiB: latency at {options.moderate_rate} a second, and the rate of 96 clients while the target is down.")
    print(f"Medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.\n")
    rows, is_met = [], True
    for layout, members in LAYOUTS.items():
        found = rounds.alternate((WITHOUT, WITH), options.rounds, functools.partial(measure_writes, members=members, options=options), missing)
        if len(found) < 2:
            continue
        base, ruled = found.values()
        for figure, style in (("p50, ms", ".2f"), ("p99, ms", ".2f"), ("writes a second", ",.0f")):
            rows.append([f"{layout}, {figure}", rounds.spread(base, figure, style), rounds.spread(ruled, figure, style), rounds.ratio(ruled, base, figure)])
        is_met &= median_ratio(ruled, base, "p50, ms") <= 1 + WRITE_COST_MAX and median_ratio(ruled, base, "writes a second") >= 1 - WRITE_COST_MAX
    wan.table(sys.stdout, ["", WITHOUT, WITH, "Ratio"], rows)
    return is_met


def rclone_copy(source: Account, bucket: str, target: Account, url: str, copy: str, flags: list[str]) -> None:
    variables = {"RCLONE_CONFIG": os.devnull}
    for remote, provider, account, endpoint in (("FROM", "Other", source, source.url), ("TO", "Minio", target, url)):
        settings = {"TYPE": "s3", "PROVIDER": provider, "ENDPOINT": endpoint, "ACCESS_KEY_ID": account.access_key, "SECRET_ACCESS_KEY": account.secret_key}
        variables |= {f"RCLONE_CONFIG_{remote}_{name}": value for name, value in settings.items()}
    command = [RCLONE, "copy", *flags, f"from:{bucket}", f"to:{copy}"]
    done = subprocess.run(command, env=processes.environment(variables), capture_output=True, text=True, check=False)
    assert done.returncode in (0, RCLONE_OUT_OF_TIME), f"rclone exited with code {done.returncode}: {done.stderr[-1000:]}"


def listing(account: Account, bucket: str) -> Iterator[tuple[int, float]]:
    """The size and the time of each object."""
    query = {"list-type": "2"}
    while True:
        page = ElementTree.fromstring(call(account, "GET", f"/{bucket}{signing.query(query)}"))
        for entry in page.iterfind("{*}Contents"):
            yield int(entry.findtext("{*}Size", "")), datetime.datetime.fromisoformat(entry.findtext("{*}LastModified", "")).timestamp()
        if page.findtext("{*}IsTruncated") != "true":
            return
        query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")


def measure_copy(tool: str, store: stores.Defaults, bucket: str, target: Account, url: str, options: argparse.Namespace) -> rounds.Figures:
    copy, source = new_bucket(target), stores.account(store)
    os.sync()
    began = time.time()
    if tool == ENTANGLE:
        add_rule(store, bucket, target, f"{url}/{copy}")
        wait_copied(store, bucket)
        store.ask("replication", "remove", bucket)
        store.cluster.retry("target", "remove", bucket)
    else:
        rclone_copy(source, bucket, target, url, copy, [*RCLONES[tool], f"--max-duration={options.rclone_seconds}s", "--cutoff-mode=soft"])
    sizes, times = zip(*listing(target, copy), strict=True)
    assert tool != ENTANGLE or len(sizes) == len(list(listing(source, bucket))), "the copy is incomplete"
    seconds = max(times) - began
    return {"objects": len(sizes), "objects/s": len(sizes) / seconds, "MiB/s": sum(sizes) / seconds / (1 << 20)}


def first(options: argparse.Namespace, missing: list[str]) -> bool:
    print(f"## The first copy\n\nFrom a single node. Medians and ranges of {options.copy_rounds} rounds. Ratios are per round.\n")
    contents = {"small": (options.small, "4KiB", "objects/s"), "large": (options.large, f"{options.large_mib}MiB", "MiB/s")}
    rows, is_met = [], True
    with rounds.local_cluster(stores.Defaults, 1, options.folder) as store:
        for bucket, (count, size, unit) in contents.items():
            put_load(store, bucket, "--size", size, "--requests", count, "--warm-up", 0, "--clients", min(count, 16))
            for path, is_distant in (("loopback", False), (f"{ONE_WAY_MS} ms away", True)):
                with minio(options.folder) as target, distant_store.relay(store.folder, target.port, ONE_WAY_MS) as relay:
                    url = relay.url if is_distant else target.url
                    measure = functools.partial(measure_copy, store=store, bucket=bucket, target=target, url=url, options=options)
                    found = rounds.alternate([ENTANGLE, *RCLONES], options.copy_rounds, measure, missing)
                if len(found) <= len(RCLONES):
                    continue
                ratios = [rounds.ratio(found[ENTANGLE], found[tool], unit) for tool in RCLONES]
                rows.append([f"{count:,} of {size}, {path}, {unit}", *(rounds.spread(runs, unit) for runs in found.values()), *ratios])
                is_met &= all(median_ratio(found[ENTANGLE], found[tool], unit) >= RCLONE_RATIO_MIN for tool in RCLONES)
    wan.table(sys.stdout, ["", ENTANGLE, *RCLONES, *(f"Ratio to {tool}" for tool in RCLONES)], rows)
    return is_met


def median_ratio(runs: rounds.Runs, base: rounds.Runs, figure: str) -> float:
    return statistics.median([run[figure] for run in rounds.ratios(runs, base, figure).values()] or [math.nan])


def main() -> None:
    parts = {part.__name__: part for part in (arrival, writes, first)}
    parser = suite.parser(__doc__, rounds=4, seconds=2)
    parser.add_argument("--parts", nargs="+", choices=list(parts), default=list(parts), help="default: all")
    for flag, default, meaning in (
        ("--rate", 200, "arrival: writes a second"),
        ("--arrival-seconds", 15, "arrival: the duration of the load"),
        ("--moderate-rate", 100, "writes: the rate at which latency is measured"),
        ("--copy-rounds", 2, "first: the rounds"),
        ("--small", 2000, "first: the number of small objects"),
        ("--large", 12, "first: the number of large objects"),
        ("--large-mib", 32, "first: their size"),
        ("--rclone-seconds", 8, "first: the time after which rclone starts no transfer"),
    ):
        parser.add_argument(flag, type=int, default=default, metavar="N", help=f"{meaning}; default: %(default)s")
    options = parser.parse_args()
    print(f"# Replication\n\n{suite.heading(options, default_binary(), peers.MINIO, RCLONE)}")
    missing: list[str] = []
    met = [parts[name](options, missing) for name in options.parts]
    sys.exit("\n".join(missing) or (0 if all(met) else 3))


if __name__ == "__main__":
    main()
