"""Counts the instructions and allocations with which `entangle serve` handles a signed 1 KiB request.

Runs the node under callgrind and prints one line for each kind of request: name, instructions, allocations. Only the task that
serves the connection counts, from the socket read to the socket write. The threads that order, flush and seal a write do not,
because their batches depend on timing. For a request through a gateway, the member's two tasks count: the one that reads and writes
the batch stream, and the one that serves the batch, which has one request here. Needs valgrind, curl 7.75, and a binary that has its symbols.
"""

import os
import re
import subprocess
from collections import Counter
from pathlib import Path

from harness import nodes, processes, signing
from harness.ports import free_port
from support import callgrind, suite

REQUESTS = int(os.environ.get("REQUESTS", "200"))
# The cheapest round counts: a timer or an extra poll can only add to a round.
ROUNDS = 3
PUT = ["--request", "PUT", "--header", "content-type: application/octet-stream", "--data-binary", "x" * 1024]
KINDS = {"s3-put": (PUT, "/bench/"), "s3-get": ([], "/bench/"), "native-put": (PUT, "/_entangle/v1/o/bench/")}
GATEWAY_KINDS = {"gateway-put": (PUT, "/bench/"), "gateway-get": ([], "/bench/")}
# Tokio polls each type of task through its own instance of this function. Only the mangled names tell the instances apart.
TASK = re.compile(r"5tokio7runtime4task3raw4poll")
# The mangled name of the request pipeline, which the threads of the mesh never run.
SERVING = "8frontend8pipeline"
# Small allocations go to the functions that take their size in words, such as `mi_wmalloc_small`.
ALLOCATE = re.compile(r"mi_w?(malloc|zalloc|realloc)")
DUMP_FLAGS = ["--separate-threads=yes", "--demangle=no", "--compress-strings=no", "--compress-pos=no"]


def main() -> None:
    with processes.workspace(suite.parser(__doc__).parse_args().folder) as work:
        counted, plain = callgrind.program(work, *DUMP_FLAGS, TOKIO_WORKER_THREADS="1"), nodes.Program(work, TOKIO_WORKER_THREADS="1")
        with counted.node("single") as server:
            count(server, work, server.account.url, KINDS, tasks=1)
        with counted.node("member", "--bootstrap", "--name", "n1", "--mesh", f"127.0.0.1:{free_port()}") as server:
            token = plain.run("cluster", "token", "--gateway", "--data", "member").strip()
            with plain.gateway(token, admin="off") as gateway:
                count(server, work, gateway.account.url, GATEWAY_KINDS, tasks=2)


def count(server: nodes.Server, work: Path, endpoint: str, kinds: dict[str, tuple[list[str], str]], tasks: int) -> None:
    send(["--request", "PUT"], [f"{endpoint}/bench"])
    callgrind.control(server, "--instr=on")
    for kind, (arguments, path) in kinds.items():
        urls = [f"{endpoint}{path}object-{number:04}" for number in range(REQUESTS)]
        # Valgrind translates each path at its first use, which can take longer than a gateway waits for its member.
        send([*arguments, "--retry", "3"], urls)
        rounds = [measure(server, work, arguments, urls, tasks) for _ in range(ROUNDS)]
        print(kind, *(round(min(counts) / REQUESTS) for counts in zip(*rounds)), flush=True)


def send(arguments: list[str], urls: list[str]) -> None:
    """Sends the requests one after the other on one connection."""
    subprocess.run(signing.curl() + arguments + urls, stdout=subprocess.DEVNULL, check=True)


def measure(server: nodes.Server, work: Path, arguments: list[str], urls: list[str], tasks: int) -> tuple[int, int]:
    """The instructions of the busiest `tasks` types of task in one round, and the allocations, on the threads that serve requests.

    The runtime has one worker, but it moves to another thread whenever a background job blocks.
    """
    callgrind.control(server, "--zero")
    send(arguments, urls)
    callgrind.control(server, "--dump")
    costs: Counter[str] = Counter()
    allocations = 0
    for dump in work.glob("counted.*"):
        if SERVING in dump.read_text():
            allocations += read_dump(dump, costs)
        dump.unlink()
    instructions = sum(cost for _, cost in costs.most_common(tasks))
    if not instructions:
        raise SystemExit("callgrind saw no tokio task: is the binary stripped?")
    return instructions, allocations


def read_dump(dump: Path, tasks: Counter[str]) -> int:
    """Adds the instructions of each type of task to `tasks`, and returns the allocations."""
    function, callee, allocations = "", "", 0
    for line in dump.read_text().splitlines():
        if line.startswith("fn="):
            function = line[3:]
        elif line.startswith("cfn="):
            callee = line[4:]
        elif line.startswith("calls="):
            if ALLOCATE.match(callee) and not function.startswith(("mi_", "_mi_")):
                allocations += int(line[6:].split()[0])
        elif line[:1].isdigit() and TASK.search(function):
            # Either the function's own cost on a line, or the whole cost of a call from it.
            tasks[function] += sum(map(int, line.split()[1:2]))
    return allocations


if __name__ == "__main__":
    main()
