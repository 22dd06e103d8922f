"""Follows the production guide and the upgrade, and checks what each section promises. run.sh starts this."""

import contextlib
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from application import Bucket
from harness import nodes
from harness.polling import until
from hosts import ADDRESSES, Network, Shell
from pages import Page, split_before

MEMBERS = ("node-1", "node-2", "node-3")
STARTED = time.monotonic()


def main(package: Path, image: Path, directory: Path, cgroup: Path) -> None:
    assert os.getpid() == 1, "start this with run.sh, which gives it namespaces of its own"
    os.umask(0o022)
    network = Network(image, directory, cgroup)
    try:
        with contextlib.ExitStack() as servers:
            guide = Guide(network, package)
            guide.form_cluster()
            photos = guide.add_load_balancer()
            objects = photos.write_all_sizes("before", 6) | photos.write("before/large", 20_000_000)
            photos.check(objects)
            guide.monitor()
            guide.schedule_backups(servers)
            guide.practise_restore(objects)
            objects |= guide.replace_host(photos, objects)
            guide.lose_another_host(photos, objects)
            guide.rotate_keys()
            photos = guide.through_balancer(photos.url)
            guide.practise_restore(objects)
            with photos.writing("upgrade") as written:
                guide.upgrade()
            guide.wait_healthy()
            photos.check(objects | written)
            guide.rescue()
            photos.check(objects | written)
            guide.page.check_all_used()
    except Exception:
        network.print_journals()
        raise
    announce(f"passed; during the upgrade, the application retried {dict(photos.retries) or 'nothing'}")


class Guide:
    """The operator of docs/production.md, with one shell on the load balancer's host."""

    def __init__(self, network: Network, package: Path) -> None:
        self.network, self.page = network, Page("production.md")
        self.balancer = network.install("s3")
        self.balancer.run("sh", "-c", "mkdir -p ~/.ssh && ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        for name in MEMBERS:
            self.install_debian(name)
        self.shell = Shell(self.balancer, "/srv/setup")
        shutil.copy(package, self.shell.files / "entangle.deb")
        self.store_url = ""

    def form_cluster(self) -> None:
        self.follow("Run in production")
        self.follow("Create a certificate")
        self.repeat("Create a certificate", keeping="/srv/setup/ca.key")
        with self.replaced("entangle.deb", "not a package"):
            self.follow("Install the members", fails=True)
        assert "entangle.deb" not in self.network.hosts["node-2"].run("sh", "-c", "ls ~"), "the block continued after the failure"
        self.shell.run("sed -i s/us-east-1/first-site/ node-1.toml")
        self.follow("Install the members")
        self.follow("Form the cluster")
        assert "healthy" not in self.follow("Form the cluster", fails=True)
        self.wait_healthy()
        for name in MEMBERS:
            self.check_service(name)
        self.balancer.run("curl", "--fail", "--silent", "--show-error", "--location", "https://node-1.example.org:9600/console")

    def add_load_balancer(self) -> Bucket:
        secret = re.search(r"secret key +(\S+)", self.follow("Add the load balancer"))
        assert secret, "the application's secret was not printed"
        self.application_keys = "photo-app", secret[1]
        photos = self.through_balancer("https://s3.example.org/photos")
        self.through_balancer("https://photos.s3.example.org").check(photos.write("virtual-host", 100))
        code, _ = self.through_balancer("https://s3.example.org").request("another-bucket", b"")
        assert code == 403, f"the application's key is not limited: creating a bucket returned {code}"
        return photos

    def monitor(self) -> None:
        self.follow("Monitor")
        self.wait_scraped()
        rules = [rule for group in self.prometheus("rules")["groups"] for rule in group["rules"]]
        packaged = self.balancer.path("/usr/share/entangle/alerts.yml").read_text().count("- alert:")
        assert sum(rule["type"] == "alerting" for rule in rules) == packaged > 0, rules

    def schedule_backups(self, servers: contextlib.ExitStack) -> None:
        store = nodes.Program(self.network.directory, self.balancer.path("/usr/bin/entangle"))
        store.wrapper = self.balancer.in_network()
        self.store_url = servers.enter_context(store.node("store", "--bucket", "acme-backups")).account.url
        credentials = self.page.section("Schedule backups", "ini")
        for value in store.keys:
            credentials = credentials.replace("...", value, 1)
        (self.shell.files / "store.env").write_text(credentials)

        assert self.health("node-1")["last_backup_ms"] is None
        with self.replaced("store.env", credentials.replace(store.keys[1], "a-wrong-secret")):
            assert "healthy" not in self.follow("Schedule backups", fails=True)
        self.repeat("Schedule backups", keeping="/etc/entangle/backup/backup.key")
        until("the backup is recorded", lambda: self.health("node-1")["last_backup_ms"])
        timer = self.balancer.run("systemctl", "show", "--value", "--property=NextElapseUSecRealtime", "entangle-backup.timer")
        assert "03:00:00" in timer, f"the next backup is due at {timer!r}"
        # The guide asks for this in prose. Its later sections must work without the deleted files.
        self.shell.run("cp /etc/entangle/backup/backup.key .")
        self.shell.run("find keys -mindepth 1 ! -name credentials ! -name policy -delete")

    def practise_restore(self, objects: dict[str, int]) -> None:
        with self.replaced("backup.key", "0f" * 32):
            assert "passed" not in self.follow("Practise a restore", fails=True)
        output = self.follow("Practise a restore")
        counted = re.search(r"([\d,]+) object", output)
        assert "The drill passed." in output and counted and int(counted[1].replace(",", "")) >= len(objects)

    def replace_host(self, photos: Bucket, earlier: dict[str, int]) -> dict[str, int]:
        """Returns the objects that were written from just before the loss until after the replacement."""
        lost_replica = self.status("node-1")["replica"]
        with photos.writing("throughout") as written:
            until("the application writes", lambda: len(written) >= 4)
            announce("node-1 is lost")
            self.network.hosts["node-1"].cut_power()
            during = photos.write_all_sizes("during", 6)
            photos.check(earlier | during)
            until("node-2 reports the loss", lambda: self.health("node-2")["state"] == "degraded")
            assert self.health("node-2")["tolerates"]["members"] == 0
            alerts = {"EntangleProcessDown", "EntangleMemberUnreachable"}
            until("Prometheus notices the loss", lambda: alerts <= self.alerts(), pause_s=1)

            self.install_debian("node-1")
            with self.replaced("node-1.toml", "not settings"):
                assert "healthy" not in self.follow("Replace a lost host", fails=True)
            self.follow("Replace a lost host")
        self.wait_healthy()
        self.check_service("node-1")
        assert lost_replica not in self.status("node-1")["members"]
        assert self.status("node-1")["region"] == "first-site"
        self.shell.run("entangle ledger verify --policy keys/policy --keys keys --endpoint https://s3.example.org")
        self.wait_scraped()
        photos.check(earlier | during | written)
        return during | written

    def lose_another_host(self, photos: Bucket, objects: dict[str, int]) -> None:
        """Without node-2, the quorum needs the new member, and some objects have only the copies that repair made."""
        announce("node-2 loses power")
        host = self.network.hosts["node-2"]
        host.cut_power()
        photos.check(objects | photos.write_all_sizes("without-node-2", 1))
        # The service must start by itself, although its join token is used up.
        host.boot()
        self.wait_healthy()

    def rotate_keys(self) -> None:
        previous = self.health("node-1")["last_backup_ms"]
        assert previous, "the new member does not know of the last backup"
        self.follow("Rotate the keys")
        (rotated,) = self.shell.files.glob("rotated-*.json")
        secrets = {key["access_key"]: key["secret_key"] for key in json.loads(rotated.read_text())["rotated_access_keys"]}
        self.application_keys = "photo-app", secrets.pop("photo-app")
        # The old secrets still work, so a successful command would not show that the files have the new ones.
        assert self.balancer.path("/etc/entangle/backup/backup.secret").read_text().strip() == secrets.pop("backup")
        (administrator,) = secrets.values()
        assert administrator in (self.shell.files / "keys/credentials").read_text()
        until("the backup is recorded", lambda: self.health("node-1")["last_backup_ms"] > previous)

    def upgrade(self) -> None:
        def processes() -> list[str]:
            return [self.network.hosts[name].run("systemctl", "show", "--property=InvocationID", "entangle") for name in MEMBERS]

        announce("Upgrade a cluster")
        page, before = Page("upgrading.md"), processes()
        restart, finish = split_before(page.section("Upgrade a cluster"), "entangle cluster upgrade")
        self.shell.run("cp entangle.deb new.deb")
        assert "not newer" in self.shell.run(restart, fails=True)
        self.shell.run("dpkg-deb --raw-extract entangle.deb new; sed -i '/^Version/s/$/+1/' new/DEBIAN/control")
        self.shell.run("printf '#!/bin/sh\\ntest ! -e /srv/refuse\\n' > new/DEBIAN/preinst; chmod 755 new/DEBIAN/preinst")
        self.shell.run("dpkg-deb -Znone --build new new.deb")

        refusal = self.network.hosts["node-1"].path("/srv/refuse")
        refusal.touch()
        self.shell.run(restart, fails=True)
        assert processes() == before, "the block continued after the failure"
        refusal.unlink()
        self.shell.run("entangle cluster maintenance end node-1 --keys keys")

        self.shell.run(restart)
        self.shell.run(finish)
        assert not set(before) & set(processes())
        for host in self.network.hosts.values():
            assert host.run("dpkg-query", "--show", "entangle-store").endswith("+1"), host.name
        assert self.shell.run("dpkg-deb --field entangle.deb Version").endswith("+1\n")

    def rescue(self) -> None:
        self.shell.run("systemctl start entangle-backup.service")
        for name in MEMBERS[:2]:
            self.network.hosts[name].cut_power()
            self.install_debian(name)
        for block in split_before(self.commands("If two hosts are lost"), "( set -e"):
            self.shell.run(block)
        self.wait_healthy()
        self.shell.run("entangle ledger verify --policy keys/policy --keys keys && systemctl start entangle-backup.service")

    def follow(self, heading: str, fails: bool = False) -> str:
        return self.shell.run(self.commands(heading), fails)

    def repeat(self, heading: str, keeping: str) -> None:
        before = self.balancer.path(keeping).read_bytes()
        self.follow(heading)
        assert self.balancer.path(keeping).read_bytes() == before, f"pasting the block again has replaced {keeping}"

    @contextlib.contextmanager
    def replaced(self, name: str, text: str) -> Iterator[None]:
        """Gives one of the operator's files wrong contents for a while."""
        path = self.shell.files / name
        right = path.read_bytes()
        path.write_text(text)
        yield
        path.write_bytes(right)

    def commands(self, heading: str) -> str:
        """The only change to the page's commands is the address of the backups' store."""
        announce(heading)
        commands = self.page.section(heading)
        assert commands.count("s3://acme-backups") == commands.count("--store-credentials"), "a command would go to Amazon"
        return commands.replace("--store-credentials", f"--store-endpoint {self.store_url} --store-credentials")

    def install_debian(self, name: str) -> None:
        key = self.balancer.run("sh", "-c", "cat ~/.ssh/id_ed25519.pub")
        self.network.install(name).run("sh", "-c", 'mkdir -p ~/.ssh && echo "$0" > ~/.ssh/authorized_keys', key)

    def through_balancer(self, url: str) -> Bucket:
        flags = ["--cacert", str(self.shell.files / "ca.crt"), "--resolve", f"*:443:{ADDRESSES['s3']}"]
        return Bucket(url, self.application_keys, flags=flags)

    def check_service(self, name: str) -> None:
        """The member runs from the package's unit, inside the unit's sandbox, and has never been restarted."""
        host = self.network.hosts[name]
        unit = dict(line.split("=", 1) for line in host.run("systemctl", "show", "--all", "entangle").splitlines())
        assert (unit["ActiveState"], unit["UnitFileState"], unit["NRestarts"], unit["DropInPaths"]) == ("active", "enabled", "0", ""), unit
        assert host.run("realpath", unit["FragmentPath"]) in host.run("dpkg", "--listfiles", "entangle-store").splitlines()
        process = host.run("cat", f"/proc/{unit['MainPID']}/status")
        for line in (f"Uid:\t{host.run('id', '-u', 'entangle')}\t", "NoNewPrivs:\t1", "Seccomp:\t2", f"CapBnd:\t{0:016}"):
            assert line in process, f"{line!r} is not in:\n{process}"
        assert host.run("sysctl", "--values", "net.core.rmem_max", "net.core.wmem_max").split() == ["4194304"] * 2

    def wait_healthy(self) -> None:
        def check() -> bool:
            for name in MEMBERS:
                health = self.status(name)["health"]
                assert (health["reachable"], health["cluster"]["state"], health["failures_tolerated"]) == (3, "healthy", 1), health
            return True

        until("every member reports a healthy cluster", check, 180, 1, (AssertionError,))
        print("ok: three members, healthy, and one may fail")

    def wait_scraped(self) -> None:
        def is_scraped() -> bool:
            return [target["health"] for target in self.prometheus("targets")["activeTargets"]] == ["up"] * len(MEMBERS)

        until("Prometheus scrapes every member", is_scraped, pause_s=1, ignoring=(AssertionError,))

    def status(self, name: str) -> Any:
        return status(self.shell, "keys", f"https://{name}.example.org:9000")

    def health(self, name: str) -> Any:
        return self.status(name)["health"]["cluster"]

    def alerts(self) -> set[str]:
        """Includes pending alerts, which would take minutes to fire."""
        return {alert["labels"]["alertname"] for alert in self.prometheus("alerts")["alerts"]}

    def prometheus(self, route: str) -> Any:
        return json.loads(self.balancer.run("curl", "--fail", "--silent", f"http://127.0.0.1:9090/api/v1/{route}"))["data"]


def status(shell: Shell, keys: str, endpoint: str) -> Any:
    output = shell.host.run("entangle", "--json", "status", "--keys", keys, "--endpoint", endpoint, directory=shell.directory)
    return json.loads(output)["status"]


def announce(step: str) -> None:
    print(f"\n== {time.monotonic() - STARTED:.0f} s: {step}")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
