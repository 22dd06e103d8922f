"""Measures requests in round trips to the nearest majority, in three emulated regions and without leases.

Each figure is the median of its region's requests; the table shows the worst region. A remote object was just written in another
region, and is read once, where it has no copy, as soon as a message from the writer could arrive there, unless
the row says otherwise. A PUT has a warm path: it follows others of its size, which have opened the congestion window.
Exits with 3 if a request exceeds its limit, which allows for local work. For a short run, use `--requests puts`.
"""

import argparse
import functools
import itertools
import os
import pathlib
import re
import statistics
import sys
import time
from typing import Any

import wan
from support import networks, suite
from support.regional import call, connect, timed_ms

# Round trips, without the local work.
TARGETS = {"CopyObject": 1, "UploadPart, 1 kB": 1, "UploadPart, 200 kB": 1.15}
# The size, and the limit in round trips with the local work.
PUTS = {"PutObject, 200 KiB": (200 << 10, 1.4), "PutObject, 1 MiB": (1 << 20, 1.8), "PutObject, 4 MiB": (4 << 20, None)}
WARMING_PUTS = 4
# The size, and the seconds between the write and the read; `None` for the one-way delay between their regions.
READS = {"140 kB": (140_000, None), "16 MiB": (16 << 20, None), "16 MiB, 0.5 s later": (16 << 20, 0.5), "16 MiB, at once": (16 << 20, 0.0)}
FIRST_BYTE_MAX, SLACK = 2.5, 0.25
# For each request and region, the times in round trips.
Times = dict[str, dict[str, list[float]]]


def majority_ms(system: Any, region: str) -> float:
    return float(wan.nearest(lambda a, b: system.wan.matrix[a][b], region, system.wan.regions, 2))


def puts(system: Any, region: str, rounds: int) -> dict[str, list[float]]:
    client = connect(system, region)
    found = {}
    for name, (size, _) in PUTS.items():
        times = [timed_ms(call, client, "PUT", f"/trips/{region}-{size}-{number}", os.urandom(size)) for number in range(WARMING_PUTS + rounds)]
        found[name] = times[WARMING_PUTS:]
    return found


def copies_and_parts(system: Any, region: str, rounds: int) -> dict[str, list[float]]:
    client = connect(system, region)
    call(client, "PUT", "/trips/source", b"x")
    upload = re.findall(r"<UploadId>(.*)</UploadId>", call(client, "POST", "/trips/parts?uploads=").body.decode())[0]
    part = f"/trips/parts?partNumber=1&uploadId={upload}"
    requests = [("/trips/copy", b"", {"x-amz-copy-source": "/trips/source"}), (part, bytes(1000), {}), (part, bytes(200_000), {})]
    return {name: [timed_ms(call, client, "PUT", *request) for _ in range(rounds)] for name, request in zip(TARGETS, requests, strict=True)}


def remote_read(system: Any, writer: str, reader: str, target: str, size: int, pause_s: float | None) -> tuple[float, float] | None:
    """Returns the milliseconds until the first and the last byte, unless the reader has a copy."""
    body, client = os.urandom(size), connect(system, reader)
    fetched = system.metrics(reader)["entangle_chunk_fetches_total"]
    call(connect(system, writer), "PUT", target, body)
    time.sleep(system.wan.matrix[writer][reader] / 2000 if pause_s is None else pause_s)
    began = time.monotonic()
    response = client.stream("GET", target)
    first, first_ms = response.read(1), (time.monotonic() - began) * 1000
    rest, last_ms = response.read(), (time.monotonic() - began) * 1000
    if first + rest != body:
        raise SystemExit(f"GET {target} in {reader} returned other bytes, with status {response.status}")
    return (first_ms, last_ms) if system.metrics(reader)["entangle_chunk_fetches_total"] > fetched else None


def measure(system: Any, options: argparse.Namespace) -> Times:
    regions, numbers = system.wan.regions, itertools.count()
    system.ask(regions[0], "autopilot", "mode", "off")
    call(connect(system, regions[0]), "PUT", "/trips")
    times: Times = {}

    def note(name: str, region: str, ms: float) -> None:
        times.setdefault(name, {}).setdefault(region, []).append(ms / majority_ms(system, region))

    chosen = [writes for kind, writes in (("parts", copies_and_parts), ("puts", puts)) if kind in options.requests]
    for writes, region in itertools.product(chosen, regions):
        for name, found in writes(system, region, 3 * options.rounds).items():
            for ms in found:
                note(name, region, ms)
    reads = READS if "reads" in options.requests else {}
    for (name, how), _, (writer, reader) in itertools.product(reads.items(), range(options.rounds), itertools.permutations(regions, 2)):
        if read := remote_read(system, writer, reader, f"/trips/{next(numbers)}", *how):
            note(f"First byte of a remote object, {name}", reader, read[0])
            note(f"Last byte, {name}", reader, read[1])
    return times


def main() -> None:
    parser = suite.parser(__doc__, rounds=3)
    parser.add_argument("--old", type=pathlib.Path, help="another build to measure too")
    requests = ["parts", "puts", "reads"]
    parser.add_argument("--requests", nargs="+", choices=requests, default=requests, help="`parts` includes copies; default: all")
    options = parser.parse_args()
    print(suite.heading(options))
    kinds: dict[str, Any] = {"This build": networks.Defaults}
    if options.old:
        kinds[wan.version(options.old)] = functools.partial(networks.OtherBuild, program=options.old.resolve())
    worst: dict[str, dict[str, float]] = {}
    for title, kind in kinds.items():
        with networks.running(kind, "gcp3", options, ["--offload"]) as system:
            worst[title] = {name: max(map(statistics.median, found.values())) for name, found in measure(system, options).items()}
    own = worst["This build"]
    limits = {name: target + SLACK for name, target in TARGETS.items()} | {name: FIRST_BYTE_MAX for name in own if name.startswith("First")}
    limits |= {name: limit for name, (_, limit) in PUTS.items() if limit}
    rows = [[name, *(f"{found[name]:.2f}" for found in worst.values()), limits.get(name, "")] for name in own]
    wan.table(sys.stdout, ["Round trips", *worst, "Limit"], rows)
    sys.exit(0 if all(own[name] <= limit for name, limit in limits.items() if name in own) else 3)


if __name__ == "__main__":
    main()
