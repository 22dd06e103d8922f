"""Starts, observes and stops server processes. CPU time and memory need Linux."""

import atexit
import contextlib
import functools
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

Process = subprocess.Popen[bytes]
# The caller's settings could change a result, or point a program at another host.
FOREIGN = ("ENTANGLE_", "AWS_", "MINIO_", "GARAGE_", "ETCD", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")
STOP_TIMEOUT_S = 60


def environment(variables: Mapping[str, str] | None = None) -> dict[str, str]:
    """The caller's variables without its settings. The home directory is new, so it has no saved login and no AWS profile."""
    inherited = {name: value for name, value in os.environ.items() if not name.upper().startswith(FOREIGN)}
    return {**inherited, "HOME": _home(), "AWS_EC2_METADATA_DISABLED": "true", **(variables or {})}


def spawn(log: Path, command: Iterable[object], variables: Mapping[str, str] | None = None) -> Process:
    """Starts a program in the directory of `log`, and appends its output to that file."""
    with log.open("ab") as output:
        words = list(map(str, command))
        return subprocess.Popen(words, env=environment(variables), cwd=log.parent, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def stop(*processes: Process) -> None:
    """Sends SIGTERM to all, and kills those that ignore it."""
    for process in processes:
        process.terminate()
    for process in processes:
        try:
            process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            print(f"process {process.pid} ignores SIGTERM and is killed", file=sys.stderr)
            kill(process)


def kill(*processes: Process) -> None:
    """Signals all before it waits for any, so that no member of a cluster outlives another."""
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


@contextlib.contextmanager
def workspace(parent: Path | None = None) -> Iterator[Path]:
    """A temporary directory. The ends of its logs are printed after a failure."""
    with tempfile.TemporaryDirectory(prefix="entangle-", dir=parent) as name:
        try:
            yield Path(name).resolve()
        except (SystemExit, Exception):
            print_logs(Path(name))
            raise


def print_logs(directory: Path) -> None:
    for log in sorted(directory.glob("*.log")):
        print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n", file=sys.stderr)


def cpu_seconds(pid: int) -> float:
    """Includes threads that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mib(pid: int, *, peak: bool = False) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:" if peak else "VmRSS:")[2].split()[0]) / 1024


@functools.cache
def _home() -> str:
    home = tempfile.mkdtemp(prefix="entangle-home-")
    atexit.register(shutil.rmtree, home, ignore_errors=True)
    return home
