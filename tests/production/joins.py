"""Gives `entangle up` the mistakes that operators make, and kills it at each step."""

import json
import os
import signal
import subprocess
import time

from deployment import (
    CLUSTER_FILE,
    HEALTHY,
    KIT,
    MEMBERS,
    PATIENCE_S,
    Deployment,
    Reading,
    announce,
)
from harness.polling import until
from hosts import Host

MESH_UDP = "udp dport 9700"
# Fewer would mean that the test no longer sees the steps.
KILLS_MIN = 5


def mistakes(deployment: Deployment) -> None:
    def refused(name: str, command: str, *causes: str) -> None:
        output = deployment.on(name, command, fails=True)
        assert all(cause in output for cause in causes), f"the message does not have {causes}"
        deployment.check_no_node(name)

    deployment.write_files()
    guide = Reading(deployment, "production.md")
    guide.run("# On every member")
    create, hosts = guide.blocks[0].commands, deployment.network.hosts
    right = (deployment.files / "entangle.toml").read_text()

    def edit(name: str, old: str = "", new: str = "") -> None:
        assert old in right
        hosts[name].path(CLUSTER_FILE).write_text(right.replace(old, new) if old else right)

    announce("a wrong address of another host")
    edit("node-1", "node-2.example.org", "10.0.0.9")
    refused("node-1", create, "node-2 at 10.0.0.9:9700", "Check the addresses")
    edit("node-1", "node-2.example.org", "node-2.exmaple.org")
    refused("node-1", create, "node-2 at node-2.exmaple.org:9700: its name does not resolve")
    edit("node-1")

    announce("a wrong secret for the backups")
    deployment.on("node-1", "sed 's/KEY=.*/KEY=wrong/' store.env > wrong.env")
    refused("node-1", create.replace("store.env", "wrong.env"), "s3://acme-backups/entangle")
    guide.run("--new")

    announce("a line on a host with another address")
    refused("node-3", f"entangle up {deployment.tokens['node-2']}", "is not this host, which node-1 sees at 10.0.0.3")

    announce("a closed UDP port")
    with hosts["node-2"].dropping(MESH_UDP):
        refused("node-2", "entangle up TOKEN", "node-1 cannot reach this host at node-2.example.org:9700 over UDP")
    with hosts["node-1"].dropping(MESH_UDP):
        refused("node-2", "entangle up TOKEN", "node-1 responds at node-1.example.org:9700 over TCP, but not over UDP")

    announce("differing files")
    edit("node-2", "frankfurt", "berlin")
    refused("node-2", "entangle up TOKEN", "differs from the cluster file", "regions")
    edit("node-2", "leases.hold = false", "")
    refused("node-2", "entangle up TOKEN", "differs from the cluster file", "settings")
    edit("node-2")

    # None of this has spent a token.
    guide.run("status --check", shows=HEALTHY, wait=True)

    announce("a used token")
    deployment.lose("node-3")
    deployment.prepare("node-3")
    refused("node-3", "entangle up TOKEN", "the token was used before")


def interruptions(deployment: Deployment) -> None:
    deployment.write_files()
    guide = Reading(deployment, "production.md")
    guide.run("# On every member")
    for name in MEMBERS:
        announce(f"entangle up is killed on {name}")
        command = guide.blocks.pop(0).commands.splitlines()[-1].replace("TOKEN", deployment.tokens.get(name, ""))
        assert command.startswith("entangle up"), command
        deployment.take_note(kill_at_each_step(deployment.network.hosts[name], command.split()))
    guide.run("status --check", shows=f"{HEALTHY}, 1 region", wait=True)
    nodes = json.loads(deployment.network.hosts["node-1"].run("entangle", "--json", "cluster", "nodes"))["nodes"]
    assert sorted(node["name"] for node in nodes) == list(MEMBERS), f"a repetition has left a node behind: {nodes}"
    for name in MEMBERS:
        deployment.check_service(name)
    assert deployment.api("node-1", "backup-schedule")["kit"]["current"]
    deployment.wait_for_task("backup")
    deployment.shell.run(f"entangle kit check {KIT}")


def kill_at_each_step(host: Host, command: list[str]) -> str:
    """Kills the command and its children at each new sign of progress, and repeats it. Returns the output of the run that ends."""
    seen, log = progress(host), host.root.parent / "up.log"
    for kills in range(100):
        with log.open("wb") as output:
            process = subprocess.Popen([*host.enter("/root"), *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
        deadline, new = time.monotonic() + PATIENCE_S, set()
        while process.poll() is None and not (new := progress(host, process.pid) - seen):
            assert time.monotonic() < deadline, f"the command hangs:\n{log.read_text()}"
            time.sleep(0.002)
        if process.returncode is not None:
            print(log.read_text(), end="")
            assert process.returncode == 0 and kills >= KILLS_MIN, f"after {kills} kills, the command exited with {process.returncode}"
            return log.read_text()
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        until("the killed processes are gone", lambda group=process.pid: not commands_of(group))
        print(f"killed at {', '.join(sorted(new))}")
        seen |= new
    raise AssertionError("the command never ends")


def progress(host: Host, group: int | None = None) -> set[str]:
    """The steps that a process group runs, and the files that `up` and the node have created. Temporary names would never repeat."""
    signs = {f"the step {words[words.index('--step') + 1]}" for words in commands_of(group) if "--step" in words}
    directories = host.disk, host.disk / "data-keys", host.path("/etc/systemd/system/multi-user.target.wants")
    names = (path.name for directory in directories if directory.is_dir() for path in directory.iterdir())
    return signs | {name for name in names if not name.startswith(".") and "tmp" not in name}


def commands_of(group: int | None) -> list[list[str]]:
    """The command lines of a process group's live processes."""
    commands = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            if os.getpgid(int(pid)) == group:
                with open(f"/proc/{pid}/cmdline") as file:
                    commands.append(file.read().split("\0")[:-1])
        except (ProcessLookupError, FileNotFoundError):
            continue
    return [words for words in commands if words]
