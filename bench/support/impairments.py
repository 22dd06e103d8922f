"""Faults of one member of a system in emulated regions. Each lasts for a `with` block."""

import contextlib
import functools
import os
import pathlib
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import wan
from harness import processes

LAUNCHER_SOURCE = wan.HERE.parent / "crates/dev/testkit/src/slow_flush.c"
HUNG_MS = 10**9
# The default period of a container's CPU limit.
CPU_PERIOD_S = 0.1


def with_launcher(kind: Any, *arguments: Any) -> Any:
    """Creates a system whose members' flushes can be delayed."""
    system = kind(*arguments)
    launcher = system.folder / "slow-flush"
    subprocess.run(["cc", "-O2", "-o", launcher, LAUNCHER_SOURCE], check=True)
    system.launchers = {region: [launcher, rules(system, region)] for region in system.wan.regions}
    return system


def rules(system: Any, region: str) -> pathlib.Path:
    return pathlib.Path(system.folder, f"{region}.flushes")


@contextlib.contextmanager
def slow_flushes(system: Any, region: str, delay_ms: int) -> Iterator[None]:
    rules(system, region).write_text(str(delay_ms))
    try:
        yield
    finally:
        rules(system, region).unlink()


@contextlib.contextmanager
def lossy(system: Any, region: str, percent: int) -> Iterator[None]:
    """Drops packets to and from the member."""
    system.wan.call("ctl", "degrade", region, "all", "--loss", percent)
    try:
        yield
    finally:
        system.wan.call("ctl", "heal")


@contextlib.contextmanager
def starved(system: Any, region: str, share: float) -> Iterator[None]:
    """Confines the member to one core, and suspends it for the rest of each period."""
    process, cores, ended = system.processes[region], os.sched_getaffinity(0), threading.Event()

    def confine(allowed: set[int]) -> None:
        for task in pathlib.Path(f"/proc/{process.pid}/task").iterdir():
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(task.name), allowed)

    def throttle() -> None:
        while not ended.wait(CPU_PERIOD_S * share):
            process.send_signal(signal.SIGSTOP)
            time.sleep(CPU_PERIOD_S * (1 - share))
            process.send_signal(signal.SIGCONT)

    confine({max(cores)})
    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        confine(cores)


@contextlib.contextmanager
def dead(system: Any, region: str) -> Iterator[None]:
    process = system.processes[region]
    processes.kill(process)
    try:
        yield
    finally:
        system.processes[region] = processes.spawn(system.folder / f"{region}.log", process.args, system.environment)


FAULTS: dict[str, Callable[[Any, str], contextlib.AbstractContextManager[None]]] = {
    "none": lambda *_: contextlib.nullcontext(),
    "dead": dead,
    "50ms": functools.partial(slow_flushes, delay_ms=50),
    "500ms": functools.partial(slow_flushes, delay_ms=500),
    "hung": functools.partial(slow_flushes, delay_ms=HUNG_MS),
    "loss": functools.partial(lossy, percent=20),
    "cpu": functools.partial(starved, share=0.1),
}
