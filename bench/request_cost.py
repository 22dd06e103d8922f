"""Counts the instructions and allocations with which `entangle serve` handles a signed 1 KiB request.

    python3 bench/request_cost.py BINARY

Runs BINARY under callgrind and prints one line for each kind of request: name, instructions, allocations. Only the task that
serves the connection counts, from the socket read to the socket write. The threads that order, flush and seal a write do not,
because their batches depend on timing. For a request through a gateway, the member's two tasks count: the one that reads and writes
the batch stream, and the one that serves the batch, which has one request here. Needs valgrind, curl 7.75, and a binary that has its symbols.
"""

import contextlib
import ctypes
import json
import os
import platform
import re
import socket
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

REQUESTS = int(os.environ.get("REQUESTS", "200"))
# The cheapest round counts: a timer or an extra poll can only add to a round.
ROUNDS = 3
ACCESS_KEY, SECRET_KEY = "BENCHKEY", "bench-secret-0123456789"
PUT = ["--request", "PUT", "--header", "content-type: application/octet-stream", "--data-binary", "x" * 1024]
KINDS = {"s3-put": (PUT, "/bench/"), "s3-get": ([], "/bench/"), "native-put": (PUT, "/_entangle/v1/o/bench/")}
GATEWAY_KINDS = {"gateway-put": (PUT, "/bench/"), "gateway-get": ([], "/bench/")}
# Tokio polls each type of task through its own instance of this function. Only the mangled names tell the instances apart.
TASK = re.compile(r"5tokio7runtime4task3raw4poll")
# The mangled name of the request pipeline, which the threads of the mesh never run.
SERVING = "8frontend8pipeline"
ALLOCATE = re.compile(r"mi_(malloc|zalloc|realloc)")


def main() -> None:
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    binary = sys.argv[1]
    hide_auxiliary_vector()
    with tempfile.TemporaryDirectory() as name, serve(binary, Path(name), []) as (server, endpoint):
        count(server, Path(name), endpoint, KINDS, tasks=1)
    cluster = ["--bootstrap", "--name", "n1", "--mesh", free_udp_address()]
    with tempfile.TemporaryDirectory() as name, serve(binary, Path(name), cluster) as (server, _):
        token = subprocess.check_output([binary, "cluster", "token", "--gateway", "--data", f"{name}/data"], text=True).strip()
        with running([binary, "--json", "gateway", "--join", token], Path(name) / "gateway.log") as (_, endpoint):
            count(server, Path(name), endpoint, GATEWAY_KINDS, tasks=2)


def count(server: "subprocess.Popen[str]", work: Path, endpoint: str, kinds: dict[str, tuple[list[str], str]], tasks: int) -> None:
    send(["--request", "PUT"], [f"{endpoint}/bench"])
    control(server, "--instr=on")
    for kind, (arguments, path) in kinds.items():
        urls = [f"{endpoint}{path}object-{number:04}" for number in range(REQUESTS)]
        # Valgrind translates each path at its first use, which can take longer than a gateway waits for its member.
        send([*arguments, "--retry", "3"], urls)
        rounds = [measure(server, work, arguments, urls, tasks) for _ in range(ROUNDS)]
        print(kind, *(round(min(counts) / REQUESTS) for counts in zip(*rounds)), flush=True)


def serve(binary: str, work: Path, flags: list[str]) -> "contextlib.AbstractContextManager[tuple[subprocess.Popen[str], str]]":
    # Without fair scheduling, a polling thread of the storage engine can starve the thread that it waits for.
    callgrind = ["valgrind", "-q", "--fair-sched=try", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--demangle=no"]
    output = ["--compress-strings=no", "--compress-pos=no", f"--callgrind-out-file={work}/counted"]
    return running([*callgrind, *output, binary, "--json", "serve", "--data", str(work / "data"), *flags], work / "log")


@contextlib.contextmanager
def running(command: list[str], log: Path) -> Iterator[tuple["subprocess.Popen[str]", str]]:
    """Starts a node or a gateway, and yields it with its S3 address."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ENTANGLE_")}
    environment |= {"ENTANGLE_ACCESS_KEY": ACCESS_KEY, "ENTANGLE_SECRET_KEY": SECRET_KEY, "TOKIO_WORKER_THREADS": "1"}
    environment["MIMALLOC_ALLOW_THP"] = "0"  # Otherwise the program may restart itself outside valgrind.
    command = [*command, "--s3", "127.0.0.1:0", "--admin", "off"]
    with (
        log.open("w") as errors,
        subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, text=True) as process,
    ):
        try:
            assert process.stdout is not None
            announced = process.stdout.readline()
            if not announced:
                raise SystemExit(f"entangle did not start:\n{log.read_text()[-2000:]}")
            yield process, json.loads(announced)["s3"]
        finally:
            process.kill()


def free_udp_address() -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as held:
        held.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{held.getsockname()[1]}"


def hide_auxiliary_vector() -> None:
    """Makes prctl(PR_GET_AUXV) fail in this process and its children, as it does before Linux 6.4.

    Otherwise rustix finds the vDSO that valgrind has unmapped, and the node crashes when it reads the clock.
    """
    prctl_number = {"x86_64": 157, "aarch64": 167}[platform.machine()]
    load, jump_if_equal, finish = 0x20, 0x15, 0x06
    steps = [
        (load, 0, 0, 0),  # the number of the system call
        (jump_if_equal, 0, 3, prctl_number),
        (load, 0, 0, 16),  # its first argument
        (jump_if_equal, 0, 1, 0x41555856),  # PR_GET_AUXV
        (finish, 0, 0, 0x50000 | 22),  # EINVAL
        (finish, 0, 0, 0x7FFF0000),  # allow
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    prctl, zero = ctypes.CDLL(None, use_errno=True).prctl, ctypes.c_ulong(0)
    no_new_privileges, set_seccomp, filter_mode = 38, 22, ctypes.c_ulong(2)
    if prctl(no_new_privileges, ctypes.c_ulong(1), zero, zero, zero) or prctl(set_seccomp, filter_mode, program, zero, zero):
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter")


def send(arguments: list[str], urls: list[str]) -> None:
    """Sends the requests one after the other on one connection."""
    curl = ["curl", "--disable", "--silent", "--show-error", "--fail", "--fail-early", "--noproxy", "*"]
    sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}"]
    unsigned_payload = ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    subprocess.run(curl + sign + unsigned_payload + arguments + urls, stdout=subprocess.DEVNULL, check=True)


def control(server: "subprocess.Popen[str]", command: str) -> None:
    subprocess.run(["callgrind_control", command, str(server.pid)], capture_output=True, check=True)


def measure(server: "subprocess.Popen[str]", work: Path, arguments: list[str], urls: list[str], tasks: int) -> tuple[int, int]:
    """The instructions of the busiest `tasks` types of task in one round, and the allocations, on the thread that serves requests."""
    control(server, "--zero")
    send(arguments, urls)
    control(server, "--dump")
    threads = []
    for dump in work.glob("counted.*"):
        if SERVING in dump.read_text():
            threads.append(read_dump(dump, tasks))
        dump.unlink()
    instructions, allocations = max(threads, default=(0, 0))
    if not instructions:
        raise SystemExit("callgrind saw no tokio task: is the binary stripped?")
    return instructions, allocations


def read_dump(dump: Path, counted: int) -> tuple[int, int]:
    tasks: Counter[str] = Counter()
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
    return sum(cost for _, cost in tasks.most_common(counted)), allocations


if __name__ == "__main__":
    main()
