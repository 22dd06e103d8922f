"""Counts the instructions and allocations with which `entangle serve` handles a signed 1 KiB request.

    python3 bench/request_cost.py BINARY

Runs BINARY under callgrind and prints one line for each kind of request: name, instructions, allocations. Only the task that
serves the connection counts, from the socket read to the socket write. The threads that order, flush and seal a write do not,
because their batches depend on timing. Needs valgrind, curl 7.75, and a binary that has its symbols.
"""

import ctypes
import json
import os
import platform
import re
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

REQUESTS = int(os.environ.get("REQUESTS", "200"))
# The cheapest round counts: a timer or an extra poll can only add to a round.
ROUNDS = 3
ACCESS_KEY, SECRET_KEY = "BENCHKEY", "bench-secret-0123456789"
PUT = ["--request", "PUT", "--header", "content-type: application/octet-stream", "--data-binary", "x" * 1024]
KINDS = {"s3-put": (PUT, "/bench/"), "s3-get": ([], "/bench/"), "native-put": (PUT, "/_entangle/v1/o/bench/")}
# Tokio polls each type of task through its own instance of this function. Only the mangled names tell the instances apart.
TASK = re.compile(r"5tokio7runtime4task3raw4poll")
ALLOCATE = re.compile(r"mi_(malloc|zalloc|realloc)")


def main() -> None:
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        server = start(sys.argv[1], work)
        try:
            assert server.stdout is not None
            announced = server.stdout.readline()
            if not announced:
                raise SystemExit(f"the node did not start:\n{(work / 'log').read_text()[-2000:]}")
            endpoint = json.loads(announced)["s3"]
            send(["--request", "PUT"], [f"{endpoint}/bench"])
            control(server, "--instr=on")
            for kind, (arguments, path) in KINDS.items():
                urls = [f"{endpoint}{path}object-{number:04}" for number in range(REQUESTS)]
                send(arguments, urls)
                rounds = [measure(server, work, arguments, urls) for _ in range(ROUNDS)]
                print(kind, *(round(min(counts) / REQUESTS) for counts in zip(*rounds)), flush=True)
        finally:
            server.kill()
            server.wait()


def start(binary: str, work: Path) -> "subprocess.Popen[str]":
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ENTANGLE_")}
    environment |= {"ENTANGLE_ACCESS_KEY": ACCESS_KEY, "ENTANGLE_SECRET_KEY": SECRET_KEY, "TOKIO_WORKER_THREADS": "1"}
    callgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--demangle=no"]
    output = ["--compress-strings=no", "--compress-pos=no", f"--callgrind-out-file={work}/counted"]
    serve = [binary, "--json", "serve", "--data", str(work / "data"), "--s3", "127.0.0.1:0", "--admin", "off"]
    hide_auxiliary_vector()
    with (work / "log").open("w") as log:
        return subprocess.Popen(
            callgrind + output + serve, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True
        )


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


def measure(server: "subprocess.Popen[str]", work: Path, arguments: list[str], urls: list[str]) -> tuple[int, int]:
    """The instructions of the busiest type of task in one round, and the allocations of its thread."""
    control(server, "--zero")
    send(arguments, urls)
    control(server, "--dump")
    threads = []
    for dump in work.glob("counted.*"):
        threads.append(read_dump(dump))
        dump.unlink()
    instructions, allocations = max(threads, default=(0, 0))
    if not instructions:
        raise SystemExit("callgrind saw no tokio task: is the binary stripped?")
    return instructions, allocations


def read_dump(dump: Path) -> tuple[int, int]:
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
    return max(tasks.values(), default=0), allocations


if __name__ == "__main__":
    main()
