"""Loses one, two and all three hosts of the production guide's cluster, and follows the runbook for each loss."""

import re
import shlex
import shutil

from deployment import (
    CLUSTER_FILE,
    ENDPOINT,
    HEALTHY,
    KIT,
    MEMBERS,
    PATIENCE_S,
    Deployment,
    Reading,
    at_terminal,
)
from harness.polling import until
from pages import Page

SITE = "a-site-is-lost"


def lost_host(deployment: Deployment) -> None:
    photos = deployment.set_up_for_runbooks()
    objects = photos.write_all_sizes("before", 2)
    cluster, replica = (deployment.status("node-2")[key] for key in ("cluster", "replica"))
    with photos.writing("throughout") as written:
        until("the application writes", lambda: len(written) >= 4)
        deployment.lose("node-2")
        page = Reading(deployment, "runbooks/lost-host.md", [SITE])
        page.run("entangle status", shows="node-2 is unreachable", wait=True)
        deployment.prepare("node-2")
        page.run("entangle up", terminal=True)
        page.run("entangle up TOKEN")
    objects |= written
    page.run("entangle scrub", wait=True)
    page.run("status --check", shows=HEALTHY, wait=True)
    page.finish()
    deployment.check_service("node-2")
    assert replica not in deployment.status("node-2")["members"]

    # The first host is the only one that may create a cluster. Without it, the quorum and some objects need the new node-2.
    deployment.lose("node-1")
    photos.check(objects | photos.write_all_sizes("without-node-1", 1))
    deployment.shell.run("entangle backup schedule run --wait")
    deployment.prepare("node-1")
    for flags in ("", "--new", "--new --skip-network-check"):
        assert "so the cluster exists" in deployment.on("node-1", f"entangle up {flags}", fails=True)
        deployment.check_no_node("node-1")
    deployment.on("node-3", at_terminal("entangle up"))
    deployment.on("node-1", "entangle up TOKEN")
    deployment.wait_healthy()
    assert deployment.status("node-1")["cluster"] == cluster
    deployment.photos("https://node-1.example.org:9000").check(objects)


def lost_site(deployment: Deployment) -> None:
    photos = deployment.set_up_for_runbooks()
    objects = photos.write_all_sizes("before", 2)
    deployment.lose("node-3")
    page = Reading(deployment, f"runbooks/lost-host.md#{SITE}", [SITE])
    page.run("entangle status", shows="node-3 is unreachable", wait=True)
    file = deployment.files / "entangle.toml"
    file.write_text(re.sub(r"^node-3 = .*\n", Page("runbooks/lost-host.md").section("Replace its members", "toml"), file.read_text(), flags=re.MULTILINE))
    for name in MEMBERS[:2]:
        shutil.copy(file, deployment.network.hosts[name].path(CLUSTER_FILE))
    deployment.prepare("node-3")
    page.run("entangle up", code=1, terminal=True)
    page.run("status --check", shows=f"{HEALTHY}, 1 region", wait=True)
    page.finish()
    assert deployment.status("node-3")["region"] == "madrid"
    deployment.lose("node-1")
    photos.check(objects)


def lost_quorum(deployment: Deployment) -> None:
    photos = deployment.set_up_for_runbooks(("[members]", "ledger.segment = 256\n[members]"))
    objects = photos.write("2026/dog.jpg", 300_000) | photos.write("2026/fox.jpg", 500_000) | photos.write("index.txt", 200)
    deployment.wait_for_task("drill")
    deployment.shell.run("entangle backup schedule run --wait")
    # One large object and the archive's segments are newer than the backup.
    photos.write("2026/owl.jpg", 200_000)
    photos.write_repeatedly("counter", 530)
    survivor = deployment.network.hosts["node-3"]
    until("a segment is archived", lambda: re.search(r"[1-9]\d* ledger entries", survivor.run("entangle", "ledger", "retention")), PATIENCE_S, 2)
    deployment.lose("node-1", "node-2")

    page = Reading(deployment, "runbooks/lost-quorum.md")
    page.run("entangle status", code=5, shows="too few members", wait=True)
    page.run("systemctl stop")
    # The worst case: both copies of every body were on the lost members.
    for file in survivor.bodies():
        file.unlink()
    page.run("readyz", wait=True)
    page.run("scrub --kit", code=3, shows="owl.jpg", wait=True)
    # The operator's host has no AWS CLI.
    command = shlex.split(page.blocks.pop(0).commands)
    assert command[0] == "aws" and deployment.aws(ENDPOINT, *command[1:]).returncode == 0, command
    page.run("--accept-loss", shows="as lost")
    for name in MEMBERS[:2]:
        deployment.prepare(name)
    page.run("status --check", shows=HEALTHY, wait=True)
    page.finish()
    deployment.lose("node-3")
    photos.check(objects | {"counter": 1})


def lost_cluster(deployment: Deployment) -> None:
    photos = deployment.set_up_for_runbooks()
    objects = photos.write_all_sizes("before", 2)
    deployment.shell.run("entangle backup schedule run --wait")
    deployment.lose(*MEMBERS)
    # The new hosts get the package and the kit, and nothing else of the old cluster.
    for name in MEMBERS:
        deployment.install_debian(name)
        shutil.copy(deployment.package, deployment.shells[name].files / "entangle.deb")
        deployment.on(name, "apt-get install --yes ./entangle.deb")
    shutil.copy(deployment.files / KIT, deployment.shells["node-1"].files)

    page = Reading(deployment, "runbooks/lost-cluster.md")
    page.run("--cluster-file")
    for name in MEMBERS[1:]:
        shutil.copy(deployment.network.hosts["node-1"].path(CLUSTER_FILE), deployment.network.hosts[name].path(CLUSTER_FILE))
    assert "no cluster was created" in deployment.on("node-1", "entangle up", fails=True)
    deployment.check_no_node("node-1")
    page.run("entangle up")
    for name in MEMBERS[1:]:
        deployment.on(name, "entangle up TOKEN")
    page.run("status --check", shows=f"{HEALTHY}, 1 region", wait=True)
    page.finish()

    # The application and the load balancer keep their key and their CA, and the kit opens the new backups.
    photos.check(objects)
    deployment.check_with_aws(ENDPOINT)
    deployment.shell.run(f"entangle drill --kit {KIT}")
    deployment.wait_healthy()
    deployment.lose("node-1")
    photos.check(objects)
