"""Follows the production guide, with three regions and with an arbiter, and then the upgrade guide."""

import json
import re
from typing import Any

import store
from deployment import (
    ENDPOINT,
    HEALTHY,
    KIT,
    MEMBERS,
    Deployment,
    Reading,
    announce,
    hosts_of,
)
from harness.polling import until
from manual import blocks
from pages import Page, split_before

SHELL_LINES_MAX = 30
COMMANDS_PER_MEMBER_MAX = 3


def guide(deployment: Deployment) -> None:
    check_length()
    page = deployment.set_up()
    assert f"{HEALTHY}, 1 region" in deployment.on("node-3", "entangle status --check")
    for name in MEMBERS:
        deployment.check_service(name)
    deployment.check_with_aws("https://node-2.example.org:9000")
    # Nobody has asked for these.
    assert deployment.wait_for_task("backup")["backup"].encode() in store.request("GET", f"/{store.BUCKET}")
    assert deployment.wait_for_task("drill")["member"] == "node-3"
    assert not (deployment.network.hosts["node-1"].disk / KIT).exists()

    direct = deployment.photos("https://node-1.example.org:9000")
    objects = direct.write_all_sizes("before", 3)
    counted = re.search(r"([\d,]+) object", page.run("entangle drill", shows="The drill passed."))
    assert counted and int(counted[1].replace(",", "")) >= len(objects)

    page.run(f"login {ENDPOINT}", wait=True)
    deployment.check_with_aws(ENDPOINT)
    photos = deployment.photos()
    photos.check(objects)
    virtual = deployment.bucket("https://photos.s3.example.org", deployment.application_keys)
    virtual.check(photos.write("virtual-host", 100))
    code, _ = deployment.bucket(ENDPOINT, deployment.application_keys).request("another-bucket", b"")
    assert code == 403, f"the application's key is not limited: creating a bucket returned {code}"
    assert deployment.bucket("https://node-1.example.org:9600", deployment.application_keys).request("console/")[0] == 200

    page.finish()
    deployment.shell.run("apt-get install --yes --quiet=2 curl jq >/dev/null")
    check_monitoring(deployment)
    deployment.shell.run("entangle ledger verify --trust-file keys/policy")
    assert "plain" in deployment.on("node-1", "entangle doctor", fails=True)

    # The disk must need no change to the unit, now or after the restart below.
    deployment.on("node-2", "install -d -o entangle /mnt/disk1 && entangle disk add /mnt/disk1")

    announce("node-2 loses power")
    host = deployment.network.hosts["node-2"]
    host.cut_power()
    photos.check(objects | photos.write_all_sizes("without-node-2", 1))
    expected = {"EntangleProcessDown", "EntangleMemberUnreachable"}
    until("Prometheus notices the loss", lambda: expected <= alerts(deployment), pause_s=1)
    host.boot()
    deployment.wait_healthy()
    assert [disk["state"] for disk in deployment.api("node-2", "disks")["disks"]] == ["online"]

    with photos.writing("upgrade") as written:
        upgrade(deployment)
    deployment.wait_healthy()
    photos.check(objects | written)
    print(f"the application retried {dict(photos.retries) or 'nothing'}")


def arbiter(deployment: Deployment) -> None:
    """The commands are those of `guide`. Only the file differs, as the page says. The keys are on volumes of their own."""
    for name in MEMBERS:
        deployment.on(name, "mount --mkdir --types tmpfs --options mode=755 keys /var/lib/entangle/data-keys")
    deployment.write_files(('"node-3.example.org"', '"node-3.example.org", role = "arbiter"'), ('on = "node-3"', 'on = "node-2"'))
    page = Reading(deployment, "production.md")
    page.run_before("# On node-3")
    page.blocks[0].sample = page.blocks[0].sample.replace("node-3.example.org:9700  member", "node-3.example.org:9700  arbiter")
    page.run_before("status --check")
    assert "Cluster healthy; can lose 0 members" in wait_for(deployment, "entangle status --check")
    # The page links to this choice.
    deployment.shell.run("entangle bucket placement s3:// --members --min-copies 1")
    deployment.connect(page)
    assert re.search(r"node-3 .*arbiter", deployment.shell.run("entangle cluster nodes"))
    deployment.check_with_aws("https://node-2.example.org:9000")
    deployment.wait_for_task("backup")
    assert deployment.wait_for_task("drill")["member"] == "node-2"
    photos = deployment.photos("https://node-2.example.org:9000")
    objects = photos.write_all_sizes("before", 2)
    page.run("entangle drill", shows="The drill passed.")
    wait_for(deployment, "entangle doctor")
    assert not deployment.network.hosts["node-3"].bodies()
    deployment.lose("node-1")
    photos.check(objects | photos.write_all_sizes("without-a-centre", 1))


def wait_for(deployment: Deployment, command: str) -> str:
    return until(f"`{command}` succeeds", lambda: deployment.shell.run(command), pause_s=2, ignoring=(AssertionError,))


def check_length() -> None:
    page = blocks.read("production.md")
    drill = next(block.number for block in page if "entangle drill" in block.commands)
    lines = [(hosts_of(block.commands), line) for block in page[: drill + 1] for line in block.commands.splitlines()]
    assert len(lines) <= SHELL_LINES_MAX, f"the guide has {len(lines)} lines of shell up to its drill"
    for name in MEMBERS:
        commands = [line for hosts, line in lines if name in hosts and not line.startswith("#")]
        assert len(commands) <= COMMANDS_PER_MEMBER_MAX, f"{name} needs {commands}"


def check_monitoring(deployment: Deployment) -> None:
    def is_scraped() -> bool:
        return [target["health"] for target in prometheus(deployment, "targets")["activeTargets"]] == ["up"] * len(MEMBERS)

    until("Prometheus scrapes every member", is_scraped, pause_s=1, ignoring=(AssertionError,))
    rules = [rule for group in prometheus(deployment, "rules")["groups"] for rule in group["rules"]]
    packaged = deployment.balancer.path("/usr/share/entangle/alerts.yml").read_text().count("- alert:")
    assert sum(rule["type"] == "alerting" for rule in rules) == packaged > 0, rules


def upgrade(deployment: Deployment) -> None:
    announce("Upgrade a cluster")
    shell, before = deployment.shell, deployment.invocations()
    restart, finish = split_before(Page("upgrading.md").section("Upgrade a cluster"), "entangle cluster upgrade")
    shell.run("cp entangle.deb new.deb")
    assert "not newer" in shell.run(restart, fails=True)
    shell.run("dpkg-deb --raw-extract entangle.deb new; sed -i '/^Version/s/$/+1/' new/DEBIAN/control")
    shell.run("printf '#!/bin/sh\\ntest ! -e /srv/refuse\\n' > new/DEBIAN/preinst; chmod 755 new/DEBIAN/preinst")
    shell.run("dpkg-deb -Znone --build new new.deb")

    refusal = deployment.network.hosts["node-1"].path("/srv/refuse")
    refusal.touch()
    shell.run(restart, fails=True)
    assert deployment.invocations() == before, "the block continued after the failure"
    refusal.unlink()
    shell.run("entangle cluster maintenance end node-1 --keys keys")

    shell.run(restart)
    shell.run(finish)
    assert not set(before) & set(deployment.invocations())
    for host in deployment.network.hosts.values():
        assert host.run("dpkg-query", "--show", "entangle-store").endswith("+1"), host.name
    assert shell.run("dpkg-deb --field entangle.deb Version").endswith("+1\n")


def alerts(deployment: Deployment) -> set[str]:
    """Includes pending alerts, which would take minutes to fire."""
    return {alert["labels"]["alertname"] for alert in prometheus(deployment, "alerts")["alerts"]}


def prometheus(deployment: Deployment, route: str) -> Any:
    return json.loads(deployment.balancer.run("curl", "--fail", "--silent", f"http://127.0.0.1:9090/api/v1/{route}"))["data"]
