"""A cluster that is no longer new. The program `grown` runs it, so that scripts and Rust tests share one set-up."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import processes
from .nodes import admin_get, default_binary
from .signing import Account


class GrownCluster:
    """Members are numbered from 1."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self._process = process
        announced = self._read()
        members = dict(enumerate(announced["members"], 1))
        self.state_bytes: int = announced["state_bytes"]
        self.accounts = {number: Account(int(member["s3"].rpartition(":")[2]), *announced["key"]) for number, member in members.items()}
        self.admins: dict[int, str] = {number: member["admin"] for number, member in members.items()}
        self.data = {number: Path(member["data"]) for number, member in members.items()}

    def command(self, *words: object) -> Any:
        """Runs one of the commands that `grown --help` lists, such as `command("narrow", 3, 1_000_000)`."""
        print(*words, file=self._process.stdin, flush=True)
        response = self._read()
        assert "error" not in response, response["error"]
        return response["result"]

    def is_ready(self, member: int) -> bool:
        try:
            admin_get(self.admins[member], "/readyz")
        except OSError:
            return False
        return True

    def _read(self) -> Any:
        assert self._process.stdout
        line = self._process.stdout.readline()
        assert line, f"`grown` exited with code {self._process.wait()}"
        return json.loads(line)


@contextlib.contextmanager
def grown_cluster(binary: Path | str | None = None, members: int = 3, defaults: bool = False) -> Iterator[GrownCluster]:
    """GROWN_PROGRAM names the program `grown`. With `defaults`, no setting is scaled down."""
    command = [os.environ["GROWN_PROGRAM"], "--binary", str(binary or default_binary()), "--members", str(members), *["--defaults"] * defaults]
    # Leaving the block closes the program's input, which ends the cluster.
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=processes.environment()) as process:
        yield GrownCluster(process)
