"""The hosts that the manual's examples name, as directories and processes in the test's own namespaces."""

import configparser
import shutil
import subprocess
from pathlib import Path

from harness import processes
from harness.nodes import Cluster, serve_command
from harness.polling import eventually, until
from harness.ports import is_listening

REGIONS = {"node-1": "london", "node-2": "paris", "node-3": "frankfurt", "node-4": "madrid"}
MEMBERS = ("node-1", "node-2", "node-3")
REPOSITORY = "s3://acme-backups/entangle"
PATIENCE_S = 180


class Machines(Cluster):
    """`directory` is the operator's working directory. The files of a host are below `hosts/NAME`."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.variables = {"ENTANGLE_KEYS": "keys"}
        # The builds in the package files that a page installs, and the build on each host.
        self.packages = {"entangle.deb": self.binary}
        self.builds: dict[str, Path] = {}
        self.node_variables = {"ENTANGLE_LOG_FORMAT": "human"}
        self.advertised_port = 9700
        # The real URL of each other store that a page names.
        self.stores: dict[str, str] = {}
        system("ip", "link", "set", "lo", "up")
        names = "127.0.0.1 localhost docs.localhost\n"
        for name in REGIONS:
            system("ip", "address", "add", f"{address(name)}/32", "dev", "lo")
            names += f"{address(name)} {name}.example.org\n"
        (directory / "names").write_text(names)
        system("mount", "--bind", directory / "names", "/etc/hosts")
        mount(Path("/mnt"))

    def path(self, name: str, path: str = "/var/lib/entangle") -> Path:
        return self.directory / "hosts" / name / path.lstrip("/")

    def substitutions(self, host: str) -> dict[str, str]:
        """All that is replaced in a command, and replaced back in its output. Nodes have no HTTPS here."""
        table = {path: str(self.path(host, path)) for path in ("/var/lib/entangle", "/etc/entangle")}
        for name in REGIONS:
            table[f"https://{name}.example.org:9000"] = self.url(name)
            table[f"https://{name}.example.org:9600"] = f"http://{address(name)}:9600"
        table |= {"https://app.example.org": "http://127.0.0.1:8000", "https://witness.example.org": "http://127.0.0.1:9800"}
        return table | self.stores | {REPOSITORY: str(self.directory / "repository")}

    def prepare(self, name: str) -> None:
        """Installs a host with a settings file of its own, which older releases can read too, and starts nothing."""
        self.builds[name] = self.packages["entangle.deb"]
        self.path(name).mkdir(parents=True, exist_ok=True)
        self.path(name, "/etc/entangle").mkdir(parents=True)
        self.path(name, "/etc/entangle/entangle.toml").write_text(
            f'name = "{name}"\nregion = "{REGIONS[name]}"\nstandalone = false\n'
            f'[mesh]\nlisten = "{address(name)}:9700"\nadvertise = "{name}.example.org:{self.advertised_port}"\n'
            f'[admin]\nlisten = "{address(name)}:9600"\n[s3]\nlisten = "127.0.0.1:{self.ports[name]}"\n'
        )

    def form(self, members: int = 3) -> None:
        first, *others = MEMBERS[:members]
        self.prepare(first)
        self.start(first, "--bootstrap")
        keys = self.path(first) / "data-keys"
        until("the first key exists", (keys / "credentials").exists)
        (self.directory / "keys").mkdir()
        shutil.copy(keys / "credentials", self.directory / "keys")
        self.wait_ready(first)
        for name in others:
            self.prepare(name)
            self.join(name, self.run("cluster", "token", "--member", "--data", self.path(first) / "data", "--keys", keys))
        self.wait_healthy()
        self.retry("ledger", "policy", "--out", "keys/policy")

    def use_key_service(self) -> Path:
        """Gives the nodes that start from now on systemd-creds as their key service. Returns the file of its host key."""
        script, secret = Path(__file__).resolve().parents[2] / "deploy/kms/systemd-creds", self.directory / "credential.secret"
        self.node_variables |= {"ENTANGLE_KMS_SERVICE": "command", "ENTANGLE_KMS_COMMAND": f"{script},host", "SYSTEMD_CREDENTIAL_SECRET": str(secret)}
        return secret

    def add_group(self, group: str, name: str, location: str) -> None:
        """Adds a group of one member, and a location with that group."""
        self.prepare(name)
        self.join(name, self.run("group", "add", group, "--members", "1"))
        self.wait_healthy()
        self.retry("location", "add", location, "--groups", group)

    def join(self, name: str, token: str) -> None:
        self.path(name, "/etc/entangle/environment").write_text(f"ENTANGLE_JOIN={token.strip()}\n")
        self.start(name)
        self.wait_ready(name)

    def start(self, name: str, *flags: object) -> None:
        """Stands in for the systemd unit. Returns once the node listens or has exited."""
        secrets = self.path(name, "/etc/entangle/environment")
        variables = dict(line.split("=", 1) for line in secrets.read_text().splitlines() if line) if secrets.exists() else {}
        command = serve_command(self.builds[name], self.path(name) / "data", "--config", self.path(name, "/etc/entangle/entangle.toml"), *flags)
        process = processes.spawn(self.directory / f"{name}.log", command, self.node_variables | variables)
        until(f"{name} listens", lambda: process.poll() is not None or is_listening(self.ports[name]))
        if process.poll() is None:
            self.processes[name] = process

    def destroy(self, *names: str) -> None:
        self.kill(*(name for name in names if name in self.processes))
        for name in names:
            shutil.rmtree(self.path(name, "/"))

    def wait_healthy(self) -> None:
        eventually("the cluster is healthy", lambda: self.run("status", "--check"), PATIENCE_S, pause_s=1)

    def administrator(self) -> tuple[str, str]:
        file = configparser.ConfigParser()
        file.read(self.directory / "keys/credentials")
        return file["default"]["aws_access_key_id"], file["default"]["aws_secret_access_key"]

    def s3(self, method: str, target: str, body: bytes = b"", keys: tuple[str, str] | None = None, status: int = 200) -> bytes:
        """Sends a request, retries it after a 503 as an SDK does, and checks the status."""
        self.keys = keys or self.administrator()

        def attempt() -> list:
            reply = self.request(self.first, method, target, body)
            return [reply] if reply.status != 503 or status == 503 else []

        (reply,) = eventually(f"{method} {target} gets a response", attempt, pause_s=1)
        assert reply.status == status, f"{method} {target}: {reply.status} {reply.body[:500]!r}"
        return reply.body


def address(name: str) -> str:
    return name.replace("node-", "10.0.0.")


def mount(path: Path, size: str = "100G") -> None:
    """Stands in for a new, empty device."""
    path.mkdir(parents=True, exist_ok=True)
    system("mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "disk", path)


def system(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True)
