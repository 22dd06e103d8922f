"""Runs applications against one node, and writes their requests to recorded/. Called by record.sh."""

import argparse
import asyncio
import concurrent.futures
import contextlib
import multiprocessing
import os
import random
import time
from pathlib import Path

from harness import processes
from harness.nodes import Program
from harness.signing import KEYS
from record_jobs import APPLICATIONS
from record_relay import Relay, Request

# The start and the end of one run of a job.
Span = tuple[float, float]
# Longer directory names are hashes, and are replaced by numbers.
NAME_LEN_MAX = 16


def enter(directory: Path, url: str) -> None:
    """Points this process, and the programs that it starts, at the given endpoint and at no other."""
    keys = {"AWS_ACCESS_KEY_ID": KEYS[0], "AWS_SECRET_ACCESS_KEY": KEYS[1], "AWS_REGION": "us-east-1"}
    environment = processes.environment(keys | {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT": url, "AWS_ALLOW_HTTP": "true"})
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)


def prepare(name: str, directory: Path, url: str) -> None:
    enter(directory, url)
    APPLICATIONS[name].prepare(0)


def repeat(name: str, number: int, directory: Path, url: str, span: Span) -> list[Span]:
    """Runs a client during `span`, with pauses that vary by a fifth."""
    enter(directory, url)
    client, runs = APPLICATIONS[name].clients[number], []
    due = span[0] + random.uniform(0, client.pause_s)
    while due < span[1]:
        time.sleep(max(0, due - time.monotonic()))
        start = time.monotonic()
        client.job(client.site)
        runs.append((start, time.monotonic()))
        due = time.monotonic() + client.pause_s * random.uniform(0.8, 1.2)
    return runs


def pool(size: int) -> concurrent.futures.ProcessPoolExecutor:
    """Runs each task in a new process, because the libraries keep their settings and threads."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["record_jobs"])
    return concurrent.futures.ProcessPoolExecutor(size, context, max_tasks_per_child=1)


async def record(names: list[str], work: Path, port: int, seconds: float) -> None:
    relays = {(name, number): Relay(port) for name in names for number in range(len(APPLICATIONS[name].clients))}
    loop, began = asyncio.get_running_loop(), time.monotonic() + 3
    async with contextlib.AsyncExitStack() as stack:
        for relay in relays.values():
            await stack.enter_async_context(await relay.start())
        workers, span = stack.enter_context(pool(len(relays))), (began, began + seconds)
        running = [loop.run_in_executor(workers, repeat, name, number, work / name, relay.url, span) for (name, number), relay in relays.items()]
        runs = dict(zip(relays, await asyncio.gather(*running, return_exceptions=True), strict=True))
    failures = []
    for name in names:
        clients = [(relays[client].requests, found) for client, found in runs.items() if client[0] == name]
        if errors := [f"{name}: {found!r}" for _, found in clients if isinstance(found, BaseException)]:
            failures += errors
        else:
            save(name, [(requests, found) for requests, found in clients if isinstance(found, list)], began)
    if failures:
        raise SystemExit("\n".join(failures))


def save(name: str, clients: list[tuple[list[Request], list[Span]]], began: float) -> None:
    """A key becomes its directory and a number. A listing keeps its prefix up to the last slash."""
    numbers: dict[str, int] = {}
    lines = ["client,site,job_ms,start_ms,end_ms,kind,directory,key"]
    for client, (requests, runs) in enumerate(clients):
        for start, end in runs:
            for request in (request for request in requests if request.kind and start <= request.start <= end):
                parts = request.name.split("/")[:-1]
                directory = "".join(f"{part if len(part) <= NAME_LEN_MAX else numbers.setdefault(part, len(numbers))}/" for part in parts)
                key = 0 if request.kind == "list" else numbers.setdefault(request.name, len(numbers))
                times = (round((moment - began) * 1000) for moment in (start, request.start, request.end))
                lines.append(",".join(map(str, [client, APPLICATIONS[name].clients[client].site, *times, request.kind, directory, key])))
    (Path(__file__).parent / "recorded" / f"{name}.csv").write_text("\n".join(lines) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="APPLICATION", help=f"some of {', '.join(APPLICATIONS)}")
    parser.add_argument("--seconds", type=float, default=360, help="the evaluation needs %(default)s")
    options = parser.parse_args()
    names = options.names or list(APPLICATIONS)
    if unknown := set(names) - APPLICATIONS.keys():
        parser.error(f"unknown applications: {', '.join(sorted(unknown))}")
    with processes.workspace() as work, (program := Program(work)).node("data") as node:
        with pool(1) as worker:
            for name in names:
                (work / name).mkdir()
                program.run("bucket", "create", name, "--endpoint", node.account.url)
                worker.submit(prepare, name, work / name, node.account.url).result()
        asyncio.run(record(names, work, node.account.port, options.seconds))


if __name__ == "__main__":
    main()
