"""The command line of a benchmark, and the heading of its results."""

import argparse
import pathlib
import signal
import sys

import wan
from harness.peers import ETCD


def parser(description: str | None, rounds: int = 0, seconds: float = 0) -> argparse.ArgumentParser:
    """Has --folder, and --rounds and --seconds if they get a default. From here on, SIGTERM stops the benchmark's servers too."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    made = argparse.ArgumentParser(prog=wan.COMMAND, description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--folder", type=absolute, metavar="DIR", default=wan.FOLDER, help="for the servers' data; default: %(default)s")
    if rounds:
        made.add_argument("--rounds", type=int, default=rounds, help="default: %(default)s")
    if seconds:
        made.add_argument("--seconds", type=float, default=seconds, help="of each measurement; default: %(default)s")
    # `wan.Entangle` reads these.
    made.set_defaults(flush_ms=0, faults=None, leases=None)
    return made


def absolute(text: str) -> pathlib.Path:
    return pathlib.Path(text).resolve()


def etcd_title() -> str:
    """Returns etcd's name with its version, for tables and plots. Exits if etcd is not installed."""
    if not ETCD.exists():
        raise SystemExit(f"this benchmark needs etcd, and {ETCD} does not exist")
    return wan.version(ETCD)


def heading(options: argparse.Namespace, *programs: object) -> str:
    """Names the date, commit, machine, command, and the versions of `programs`. Call it first, because it has the load average."""
    versions = [wan.version(program).split(" (")[0] for program in programs]
    return wan.heading(wan.machine() | {"peers": [wan.file_system(options.folder), *versions]})
