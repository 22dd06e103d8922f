"""Upgrades two groups of release 0.3.0 under load, beginning with a root of one member.

    PYTHONPATH=tests python3 tests/cluster/mixed_groups.py OLD_BINARY NEW_BINARY

Fails if a change of keys or buckets does not reach the other group at any stage, if the root's version rises before that
group's, if an acknowledged write is missing, or if pruning one group deletes a part of the old release's backup.
"""

import sys
from pathlib import Path

from groups_upgrade import BACKUP, Load, body_of, request
from harness.nodes import CommandError, temporary_cluster

EU = ["eu-1", "eu-2"]
NEW_FEATURE = ["bucket", "leading-slash", "plain", "ignore"]


def main():
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    old, new = (Path(name).resolve() for name in sys.argv[1:])
    with temporary_cluster(old) as cluster:
        load = Load(cluster)
        try:
            start_old_groups(cluster)
            load.start("sharded")
            cluster.binary = new
            upgrade(cluster, load)
            load.stop()
            for path in load.acknowledged:
                assert request(cluster, "GET", path).body == body_of(path), f"{path} differs"
            prune_one_group(cluster)
        finally:
            load.stop()


def start_old_groups(cluster):
    cluster.serve("root", "--bootstrap")
    tokens = cluster.retry("group", "add", "eu", "--members", len(EU)).split()
    for name, token in zip(EU, tokens, strict=True):
        cluster.serve(name, "--name", name, "--join", token)
    cluster.retry("location", "add", "both", "--groups", "root,eu", "--shards", 2)
    cluster.retry("bucket", "create", "sharded", "--location", "both")
    cluster.run("bucket", "create", "plain")
    (cluster.directory / "backup.key").write_text("0123456789abcdef" * 4)
    cluster.retry("backup", "--to", "repository", "--group-repository", "eu=in-europe", *BACKUP)


def upgrade(cluster, load):
    for name in ["root", *EU]:
        cluster.stop(name)
        cluster.serve(name)
        load.advance(f"{name} runs the new build")
        # Both succeed only when the other group has confirmed them.
        cluster.run("bucket", "create", f"after-{name}", "--location", "both")
        cluster.run("keys", "add", name)
        cluster.run("keys", "remove", name)
        expect_refusal(cluster, "cluster upgrade", NEW_FEATURE)
        if name == "root":
            expect_refusal(cluster, "--group NAME", ["cluster", "upgrade", "--group", "root"])
        if name == EU[0]:
            expect_refusal(cluster, "start the new build on r", ["cluster", "upgrade", "--group", "eu"], name)
    assert "The cluster version was raised" in cluster.run("cluster", "upgrade")
    cluster.run(*NEW_FEATURE)
    load.advance("the cluster version is raised")


def prune_one_group(cluster):
    [part] = (cluster.directory / "in-europe/backups").iterdir()
    prune = ["backup", "--group", "eu", "--to", "in-europe", "--keep", 1, *BACKUP]
    [left] = cluster.json(*prune)["not_deleted"]
    assert part.name in left, left
    assert not cluster.json("restore", "--from", "repository", "--list", *BACKUP)["incomplete"]
    part.unlink()
    report = cluster.json(*prune, "--verify")
    assert not report["not_deleted"] and len(report["pruned"]["backups"]) == 1, report
    print("the part of the old backup stayed until it was deleted by hand")


def expect_refusal(cluster, advice, arguments, node="root"):
    """Asks the root by default, because a node of the old release does not know the new routes."""
    try:
        cluster.run(*arguments, "--endpoint", cluster.url(node))
    except CommandError as error:
        if advice not in str(error):
            raise
    else:
        raise AssertionError(f"{arguments} succeeded")


if __name__ == "__main__":
    main()
