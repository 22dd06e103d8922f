"""Runs the `entangle` program: commands, single nodes, gateways and clusters."""

import collections
import contextlib
import hashlib
import json
import os
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import processes
from .polling import TIMEOUT_S, eventually, until
from .ports import free_port, is_listening
from .signing import KEYS, Account, Connection, Keys, Reply


@dataclass
class Server:
    """A running node or gateway."""

    process: processes.Process
    account: Account
    admin: str | None


class Program:
    """One build, with a working directory and a root key. The default build is that of NODE_BINARY."""

    def __init__(self, directory: Path, binary: Path | str | None = None, keys: Keys = KEYS, **variables: str) -> None:
        self.directory, self.binary, self.keys = directory, Path(binary or default_binary()).resolve(), keys
        self.variables = credentials(keys) | variables
        # Servers run under this command, such as `valgrind`. Other commands do not.
        self.wrapper: Sequence[object] = ()

    def environment(self) -> dict[str, str]:
        return processes.environment(self.variables)

    def run(self, *arguments: object, check: bool = True) -> str:
        """Runs a command to its end, and returns its output."""
        command = list(map(str, [self.binary, *arguments]))
        done = subprocess.run(command, env=self.environment(), cwd=self.directory, capture_output=True, text=True, check=False)
        if check and done.returncode:
            raise CommandError(done.returncode, command, done.stdout, done.stderr)
        return done.stdout

    def json(self, *arguments: object, check: bool = True) -> Any:
        """Without `check`, the field `ok` says whether the command succeeded."""
        return json.loads(self.run("--json", *arguments, check=check))

    def retry(self, *arguments: object) -> str:
        """Repeats a command until it succeeds."""
        return eventually("a command succeeds", lambda: [self.run(*arguments)], pause_s=0.2)[0]

    def node(self, data: object, *flags: object, **popen: Any) -> contextlib.AbstractContextManager[Server]:
        """Runs one node from its announcement to the end of the `with` block, and then kills it."""
        return self._announced("node", serve_command(self.binary, data, "--admin", "off", *flags), popen)

    def gateway(self, token: str, *flags: object, admin: str = "127.0.0.1:0") -> contextlib.AbstractContextManager[Server]:
        """Runs a gateway in the same way. It does not get the root key."""
        environment = processes.environment({name: value for name, value in self.variables.items() if name not in credentials()})
        return self._announced("gateway", [self.binary, "gateway", "--join", token, "--admin", admin, *flags], {"env": environment})

    @contextlib.contextmanager
    def _announced(self, name: str, command: list[object], popen: dict[str, Any]) -> Iterator[Server]:
        words = list(map(str, [*self.wrapper, *command, "--json", "--s3", "127.0.0.1:0"]))
        options = {"env": processes.environment(self.variables), "cwd": self.directory, "stdin": subprocess.DEVNULL, **popen}
        with (self.directory / f"{name}.log").open("ab") as log, subprocess.Popen(words, stdout=subprocess.PIPE, stderr=log, **options) as process:
            try:
                assert process.stdout
                line = process.stdout.readline()
                # An error is a document of several lines.
                assert line.endswith(b"}\n") and json.loads(line)["ok"], f"the {name} did not start: {line + process.stdout.read()!r}"
                announced = json.loads(line)
                yield Server(process, Account(int(announced["s3"].rpartition(":")[2]), *self.keys), announced.get("admin"))
            finally:
                process.kill()


class Cluster(Program):
    """Named nodes that keep their ports over restarts. Commands go to the node that has run longest.

    A node's data directory is `NAME`, and its log `NAME.log`. After a change of `binary`, a restart upgrades a node.
    """

    scheme, host = "http", "127.0.0.1"

    def __init__(self, directory: Path, binary: Path | str | None = None, keys: Keys = KEYS, **variables: str) -> None:
        super().__init__(directory, binary, keys, **variables)
        self.processes: dict[str, processes.Process] = {}
        self.ports: dict[str, int] = collections.defaultdict(free_port)
        self.mesh_ports: dict[str, int] = collections.defaultdict(free_port)

    def environment(self) -> dict[str, str]:
        return super().environment() | ({"ENTANGLE_ENDPOINT": self.url(self.first)} if self.processes else {})

    @property
    def first(self) -> str:
        return next(iter(self.processes))

    def url(self, name: str) -> str:
        return f"{self.scheme}://{self.host}:{self.ports[name]}"

    def mesh(self, name: str) -> str:
        return f"127.0.0.1:{self.mesh_ports[name]}"

    def add_member(self, name: str, *flags: object) -> None:
        """Creates the cluster or adds to it, with commands that every release has."""
        if self.processes:
            self.serve(name, "--name", name, "--join", self.token(), *flags)
            self.retry("cluster", "add", name)
        else:
            self.run("cluster", "init", "--data", name, "--name", name, "--mesh", self.mesh(name))
            self.serve(name, *flags)
            self.wait_ready(name)

    def token(self, *flags: str) -> str:
        return self.run("cluster", "token", "--data", self.first, *flags).strip()

    def serve(self, name: str, *flags: object, admin: str = "off", single: bool = False) -> None:
        """Starts or restarts a node, and waits until its port is open. A `single` node has no mesh."""
        addresses = ["--s3", f"{self.host}:{self.ports[name]}", "--admin", admin, *([] if single else ["--mesh", self.mesh(name)])]
        command = [*self.wrapper, *serve_command(self.binary, name, *addresses, *flags)]
        self.processes[name] = process = processes.spawn(self.directory / f"{name}.log", command, self.variables)
        until(f"{name} listens", lambda: process.poll() is not None or is_listening(self.ports[name], self.host), pause_s=0.02)
        assert process.poll() is None, f"{name} exited with code {process.returncode}"

    def wait_ready(self, name: str) -> None:
        self.retry("status", "--endpoint", self.url(name))

    def request(self, name: str, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> Reply:
        """Sends one request on a new connection. The signature covers the body."""
        with contextlib.closing(Connection(Account(self.ports[name], *self.keys), TIMEOUT_S)) as connection:
            return connection.call(method, target, body, {"x-amz-content-sha256": hashlib.sha256(body).hexdigest(), **(headers or {})})

    def stop(self, name: str) -> None:
        """Fails unless the node exits cleanly. It stays in `processes` until then, so that clients keep sending to it."""
        processes.stop(self.processes[name])
        code = self.processes.pop(name).returncode
        assert code == 0, f"{name} exited with code {code}"

    def kill(self, *names: str) -> None:
        processes.kill(*(self.processes.pop(name) for name in names))

    def close(self) -> None:
        self.kill(*self.processes)


class CommandError(subprocess.CalledProcessError):
    def __str__(self) -> str:
        # The arguments are left out, so that a test which looks for advice in this text cannot find its own command.
        return f"`entangle {self.cmd[1 + (self.cmd[1] == '--json')]}` exited with code {self.returncode}: {self.stderr}{self.stdout}"


@contextlib.contextmanager
def temporary_cluster(binary: Path | str | None = None, members: int = 0, parent: Path | None = None) -> Iterator[Cluster]:
    """A cluster in a temporary directory, with members named n0, n1 and so on."""
    with processes.workspace(parent) as directory, contextlib.closing(Cluster(directory, binary)) as cluster:
        for number in range(members):
            cluster.add_member(f"n{number}")
        yield cluster


def default_binary() -> Path:
    return Path(os.environ["NODE_BINARY"]).resolve()


def credentials(keys: Keys = KEYS) -> dict[str, str]:
    return {"ENTANGLE_ACCESS_KEY": keys[0], "ENTANGLE_SECRET_KEY": keys[1]}


def serve_command(binary: object, data: object, *flags: object) -> list[object]:
    """For a node that runs in another network namespace, or that must fail to start."""
    return [binary, "serve", "--data", data, *flags]


def admin_get(address: str | None, path: str) -> str:
    """Reads a page of an admin port. An error status raises an OSError."""
    with _DIRECT.open(f"http://{address}{path}", timeout=10) as response:
        return str(response.read().decode())


_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
