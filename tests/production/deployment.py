"""The four hosts of docs/production.md, with an operator who follows the manual's pages on them."""

import configparser
import json
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import store
from application import Bucket, contents
from harness import processes
from harness.polling import until
from harness.signing import Keys
from hosts import Network, Shell
from manual import blocks
from pages import Page

MEMBERS = ("node-1", "node-2", "node-3")
ENDPOINT = "https://s3.example.org"
CLUSTER_FILE = "/etc/entangle/entangle.toml"
KIT = "entangle-kit.txt"
HEALTHY = "Cluster healthy; can lose 1 member"
PATIENCE_S = 180
STARTED = time.monotonic()


class Deployment:
    def __init__(self, network: Network, package: Path) -> None:
        self.network, self.package, self.page = network, package, Page("production.md")
        # What the commands have printed for the placeholders: each host's TOKEN, and FINGERPRINT.
        self.tokens: dict[str, str] = {}
        self.fingerprint = ""
        # The lines of samples that were not printed. They fail the scenario at its end.
        self.differences: list[str] = []
        self.balancer = network.install("s3")
        self.balancer.run("sh", "-c", "mkdir -p ~/.ssh && ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        self.shell = Shell(self.balancer, "/srv/setup")
        self.shells = {"s3": self.shell}
        self.files = self.shell.files
        shutil.copy(package, self.files / "entangle.deb")
        for name in MEMBERS:
            self.install_debian(name)

    def install_debian(self, name: str) -> None:
        host = self.network.install(name)
        host.run("sh", "-c", 'mkdir -p ~/.ssh && echo "$0" > ~/.ssh/authorized_keys', self.balancer.run("sh", "-c", "cat ~/.ssh/id_ed25519.pub"))
        self.balancer.run("sh", "-c", "rm -f ~/.ssh/known_hosts")
        self.shells[name] = Shell(host, "/root")

    def write_files(self, *changes: tuple[str, str]) -> None:
        """Saves the guide's two files, with replacements in the cluster file."""
        text = with_store(self.page.section("Write the cluster file", "toml"))
        for old, new in changes:
            assert text.count(old) == 1, f"the cluster file has no single {old!r}"
            text = text.replace(old, new)
        assert len(text.splitlines()) <= 25, text
        (self.files / "entangle.toml").write_text(text)
        (self.files / "store.env").write_text(store.credentials(self.page.section("Write the cluster file", "ini")))
        (self.files / "store.env").chmod(0o600)

    def set_up(self, *changes: tuple[str, str]) -> "Reading":
        """Follows the guide until the application has its key. Returns the guide, at its drill."""
        self.write_files(*changes)
        return self.connect(Reading(self, "production.md"))

    def connect(self, guide: "Reading") -> "Reading":
        guide.run("status --check", wait=True)
        secret = re.search(r"secret key +(\S+)", guide.run("keys add"))
        assert secret, "the application's secret was not printed"
        self.application_keys = "photo-app", secret[1]
        return guide

    def set_up_for_runbooks(self, *changes: tuple[str, str]) -> Bucket:
        """Follows the guide up to its load balancer, and the conventions of the runbooks. Returns the application's bucket."""
        self.set_up(*changes).run(f"login {ENDPOINT}", wait=True)
        self.shell.run("apt-get install --yes --quiet=2 curl >/dev/null")
        self.shell.run(Page("troubleshooting.md").section("Before you start", "console"))
        return self.photos()

    def lose(self, *names: str) -> None:
        announce(f"lost for good: {', '.join(names)}")
        for name in names:
            self.network.hosts[name].cut_power()

    def prepare(self, name: str) -> None:
        """Replaces a lost host by one that has only the package and the cluster file."""
        self.install_debian(name)
        for file in ("entangle.deb", "entangle.toml"):
            shutil.copy(self.files / file, self.shells[name].files)
        (block,) = (block for block in blocks.read("production.md") if hosts_of(block.commands) == MEMBERS)
        self.shells[name].run(block.commands)

    def on(self, name: str, commands: str, fails: bool = False) -> str:
        last, failed, output = self.attempt(name, commands)
        assert last if fails else not failed, f"the last command above exited with {last}, and the last that failed with {failed}"
        return output

    def attempt(self, name: str, commands: str) -> tuple[int, int, str]:
        for placeholder, value in (("TOKEN", self.tokens.get(name)), ("FINGERPRINT", self.fingerprint)):
            assert value or placeholder not in commands, f"no command has printed the {placeholder} for {name}"
            commands = commands.replace(placeholder, value or "")
        result = self.shells[name].attempt(commands)
        self.take_note(result[2])
        return result

    def take_note(self, output: str) -> None:
        self.tokens |= {member: token for token, member in re.findall(r"entangle up ((node-\d):\S+)", output)}
        self.fingerprint = next(iter(re.findall(r"--fingerprint (sha256:\w+)", output)), self.fingerprint)

    def photos(self, endpoint: str = ENDPOINT) -> Bucket:
        return self.bucket(f"{endpoint}/photos", self.application_keys)

    def bucket(self, url: str, keys: Keys) -> Bucket:
        return Bucket(url, keys, flags=["--cacert", str(self.files / "ca.crt")])

    def administrator(self) -> Keys:
        file = configparser.ConfigParser()
        file.read(self.files / "keys/credentials")
        return file["default"]["aws_access_key_id"], file["default"]["aws_secret_access_key"]

    def api(self, name: str, route: str) -> Any:
        code, body = self.bucket(f"https://{name}.example.org:9000/_entangle/v1", self.administrator()).request(route)
        assert code == 200, f"{route} returned {code} at {name}"
        return json.loads(body)

    def status(self, name: str) -> Any:
        """As the member's own host shows it, without any flags."""
        return json.loads(self.network.hosts[name].run("entangle", "--json", "status"))["status"]

    def wait_healthy(self) -> None:
        def check() -> bool:
            for name in MEMBERS:
                health = self.api(name, "status")["health"]
                assert (health["reachable"], health["cluster"]["state"], health["failures_tolerated"]) == (3, "healthy", 1), health
            return True

        until("every member reports a healthy cluster", check, PATIENCE_S, 1, (AssertionError,))
        print("ok: three members, healthy, and one may fail")

    def wait_for_task(self, task: str, name: str = "node-1") -> Any:
        """Returns the last successful run of a task of the schedule."""
        run = until(f"a scheduled {task} has succeeded", lambda: self.api(name, "backup-schedule")[task]["last_success"], PATIENCE_S, 1)
        print(f"ok: {task} on {run['member']}")
        return run

    def aws(self, endpoint: str, *arguments: object, ca: bool = True) -> subprocess.CompletedProcess[bytes]:
        """Runs the AWS CLI as the application."""
        key, secret = self.application_keys
        variables = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret, "AWS_REGION": "us-east-1", "AWS_MAX_ATTEMPTS": "5" if ca else "1"}
        variables |= {"AWS_CA_BUNDLE": str(self.files / "ca.crt")} if ca else {}
        command = ["aws", "--endpoint-url", endpoint, *map(str, arguments)]
        return subprocess.run(command, env=processes.environment(variables), stdin=subprocess.DEVNULL, capture_output=True, check=False)

    def check_with_aws(self, endpoint: str) -> None:
        """An upload in several parts and its download work with the CA, and the certificate is refused without it."""
        file = self.network.directory / "upload"
        file.write_bytes(contents(endpoint, 9_000_000))
        uploaded = self.aws(endpoint, "s3", "cp", "--quiet", file, "s3://photos/from-aws")
        downloaded = self.aws(endpoint, "s3", "cp", "s3://photos/from-aws", "-")
        assert uploaded.returncode == 0 and downloaded.stdout == file.read_bytes(), (uploaded.stderr, downloaded.stderr)
        assert b"CERTIFICATE_VERIFY_FAILED" in self.aws(endpoint, "s3", "ls", "s3://photos", ca=False).stderr
        print(f"ok: the AWS CLI verifies {endpoint}")

    def check_service(self, name: str) -> None:
        """The member runs from the package's unit, inside the unit's sandbox, and has never been restarted."""
        host = self.network.hosts[name]
        unit = dict(line.split("=", 1) for line in host.run("systemctl", "show", "--all", "entangle").splitlines())
        assert (unit["ActiveState"], unit["UnitFileState"], unit["NRestarts"], unit["DropInPaths"]) == ("active", "enabled", "0", ""), unit
        assert host.run("realpath", unit["FragmentPath"]) in host.run("dpkg", "--listfiles", "entangle-store").splitlines()
        process = host.run("cat", f"/proc/{unit['MainPID']}/status")
        for line in (f"Uid:\t{host.run('id', '-u', 'entangle')}\t", "NoNewPrivs:\t1", "Seccomp:\t2", f"CapBnd:\t{0:016}"):
            assert line in process, f"{line!r} is not in:\n{process}"

    def check_no_node(self, name: str) -> None:
        """The host has neither a running service, nor data, nor the keys of a cluster."""
        host = self.network.hosts[name]
        assert host.run("systemctl", "is-active", "entangle", check=False) == "inactive"
        found = [path for path in ("data/cluster", "data-keys/cluster.key", "data-keys/authority.key") if (host.disk / path).exists()]
        assert not found, f"{name} has {found}"

    def invocations(self) -> list[str]:
        """They change whenever a member's service starts."""
        return [self.network.hosts[name].run("systemctl", "show", "--property=InvocationID", "entangle") for name in MEMBERS]


class Reading:
    """Runs the `sh` blocks of a page, or of the part below a heading, in order, and compares their output with the samples."""

    def __init__(self, deployment: Deployment, name: str, parts: Sequence[str] = ()) -> None:
        """`parts` are the headings at which other readings of the page begin."""
        self.deployment, self.page = deployment, blocks.page_of(name)
        self.blocks = blocks.read_part(name, [self.page, *(f"{self.page}#{part}" for part in parts)])

    def run(self, text: str, code: int = 0, shows: str = "", wait: bool = False, terminal: bool = False) -> str:
        """Runs all blocks up to the next that contains `text`, which must exit with `code` and print `shows`.

        With `wait`, that block is repeated until it does, as by a reader who waits for a state.
        """
        self.run_before(text)
        block = self.blocks.pop(0)
        announce(f"{self.page}:{block.line}")
        commands = at_terminal(block.commands) if terminal else block.commands
        deadline = time.monotonic() + (PATIENCE_S if wait else 0)
        for name in hosts_of(block.commands):
            while True:
                _, failed, output = self.deployment.attempt(name, commands)
                is_expected = failed == code and shows in output
                if (is_expected and not block.missing_from(output)) or time.monotonic() > deadline:
                    break
                time.sleep(2)
            assert is_expected, f"{self.page}:{block.line}: expected exit code {code} and {shows!r}, got {failed}"
            self.deployment.differences += [f"{self.page}:{block.line}: not printed: {line}" for line in block.missing_from(output)]
        if block.sample == "":
            assert os.environ.get("UPDATE_EXPECT"), f"{self.page}:{block.line}: the sample is empty; UPDATE_EXPECT=1 fills it"
            blocks.fill_sample(self.page, block.number, output)
        return output

    def run_before(self, text: str) -> None:
        assert any(text in block.commands for block in self.blocks), f"{self.page} has no further block with {text!r}"
        while text not in self.blocks[0].commands:
            self.run("")

    def finish(self) -> None:
        while self.blocks:
            self.run("")


def hosts_of(commands: str) -> tuple[str, ...]:
    if commands.startswith("# On every member"):
        return MEMBERS
    return (match[1],) if (match := re.match(r"# On (node-\d)", commands)) else ("s3",)


def at_terminal(commands: str) -> str:
    return f"NO_COLOR=1 script --quiet --return --command {shlex.quote(commands)} /dev/null"


def with_store(cluster_file: str) -> str:
    """The only change that every test makes to a page's cluster file."""
    assert cluster_file.count("[backup]\n") == 1, "the backups would go to Amazon"
    return cluster_file.replace("[backup]\n", f'[backup]\nstore_endpoint = "{store.ACCOUNT.url}"\n')


def announce(step: str) -> None:
    print(f"\n== {time.monotonic() - STARTED:.0f} s: {step}")
