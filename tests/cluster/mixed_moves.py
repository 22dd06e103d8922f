"""Upgrades two groups of release 0.4.0 under load, and moves a bucket and takes a backup with every mix of builds.

    PYTHONPATH=tests python3 tests/cluster/mixed_moves.py OLD_BINARY NEW_BINARY

A slow move that the old release began runs through the whole upgrade. Fails if a command of either release fails, if an
acknowledged write is missing, or if the cluster is not healthy at any stage.
"""

import json
import sys
from pathlib import Path

from groups_upgrade import BACKUP, Load, body_of, request
from harness.nodes import temporary_cluster
from harness.polling import eventually

EU = ["eu-1", "eu-2"]
LARGE = {f"/slow/{number}": bytes([number]) * 300_000 for number in range(100)}


def main():
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    old, new = (Path(name).resolve() for name in sys.argv[1:])
    with temporary_cluster(old) as cluster:
        load = Load(cluster, pause_s=0.5)
        try:
            start_old_groups(cluster)
            load.start("busy")
            for name in [EU[0], "root", EU[1], "root-2"]:
                cluster.binary = new
                cluster.stop(name)
                cluster.serve(name)
                load.advance(f"{name} runs the new build")
                operate(cluster, old, new)
            assert "slow" in json.dumps(cluster.json("group", "list")), "the slow move has ended too early"
            assert "The cluster version was raised" in cluster.run("cluster", "upgrade")
            cluster.run("bucket", "move", "slow", "--location", "europe", "--rate", "1GiB")
            operate(cluster, old, new)
            load.stop()
            for path, body in (LARGE | {path: body_of(path) for path in load.acknowledged}).items():
                assert request(cluster, "GET", path).body == body, f"{path} differs"
            print(f"all {len(load.acknowledged)} acknowledged writes are intact")
        finally:
            load.stop()


def start_old_groups(cluster):
    cluster.serve("root", "--bootstrap")
    cluster.add_member("root-2")
    tokens = cluster.retry("group", "add", "eu", "--members", len(EU)).split()
    for name, token in zip(EU, tokens, strict=True):
        cluster.serve(name, "--name", name, "--join", token)
    for location, group in [("home", "root"), ("europe", "eu")]:
        cluster.retry("location", "add", location, "--groups", group)
    for bucket in ["busy", "slow"]:
        cluster.retry("bucket", "create", bucket, "--location", "home")
    for path, body in LARGE.items():
        request(cluster, "PUT", path, body)
    cluster.retry("bucket", "move", "slow", "--location", "europe", "--rate", "16KiB", "--no-wait")
    (cluster.directory / "backup.key").write_text("0123456789abcdef" * 4)


def operate(cluster, old, new):
    """The old program moves the bucket away, and the new one moves it back."""
    for cluster.binary, location in [(old, "europe"), (new, "home")]:
        eventually("the cluster is healthy", lambda: is_healthy(cluster), pause_s=1)
        cluster.run("bucket", "move", "busy", "--location", location)
    cluster.run("backup", "--to", "repository", "--keep", 1, "--verify", *BACKUP)
    cluster.run("scrub")


def is_healthy(cluster):
    health = cluster.json("status")["status"]["health"]["cluster"]
    if health["state"] != "healthy":
        print(health["state"], [group["problems"] for group in health["groups"]], flush=True)
    return health["state"] == "healthy"


if __name__ == "__main__":
    main()
