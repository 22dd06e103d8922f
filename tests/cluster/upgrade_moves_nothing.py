"""Upgrades five even members of release 0.5.0, and checks that no copy or fragment is written, moved or removed.

    PYTHONPATH=tests python3 tests/cluster/upgrade_moves_nothing.py OLD_BINARY NEW_BINARY

Then it replaces one member, and checks that the other members keep their fragments.
"""

import os
import sys
import time
from pathlib import Path

from harness.nodes import temporary_cluster
from harness.polling import until

REGIONS = {"n0": "eu", "n1": "eu", "n2": "us", "n3": "us", "n4": "asia"}
PLACEMENTS = {"default": [], "pairs": ["--copies", "2"], "wide": ["--code", "3+2"], "narrow": ["--code", "2+1"]}
GRACE_S = 2
REPAIR = ["--repair-grace", f"{GRACE_S}s", "--repair-interval", "1s"]
OBJECTS = 40


def main():
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    old, new = (Path(name).resolve() for name in sys.argv[1:])
    with temporary_cluster(old) as cluster:
        bodies = fill_old_cluster(cluster)
        settle(cluster)
        before = pieces(cluster, REGIONS)
        assert len(before) >= OBJECTS * (3 + 2 + 5 + 3), len(before)
        cluster.binary = new
        for name, region in REGIONS.items():
            cluster.stop(name)
            cluster.serve(name, "--region", region, *REPAIR)
            cluster.wait_ready(name)
            until("the cluster is healthy", lambda: health(cluster)["cluster"]["state"] == "healthy", pause_s=0.5)
        assert "The cluster version was raised" in cluster.retry("cluster", "upgrade")
        settle(cluster)
        after = pieces(cluster, REGIONS)
        assert after == before, f"{len(before - after)} pieces have gone, and {len(after - before)} are new"
        print(f"all {len(before)} pieces have stayed where they were")
        replace_member(cluster)
        for path, body in bodies.items():
            assert cluster.request(cluster.first, "GET", path).body == body, f"{path} differs"


def fill_old_cluster(cluster):
    cluster.run("cluster", "init", "--data", "n0", "--name", "n0", "--region", REGIONS["n0"], "--mesh", cluster.mesh("n0"))
    cluster.serve("n0", "--region", REGIONS["n0"], *REPAIR)
    cluster.wait_ready("n0")
    for name, region in list(REGIONS.items())[1:]:
        cluster.add_member(name, "--region", region, *REPAIR)
    for bucket, placement in PLACEMENTS.items():
        cluster.retry("bucket", "create", bucket)
        if placement:
            cluster.retry("bucket", "placement", f"s3://{bucket}", "--members", *placement, "--force")
    bodies = {f"/{bucket}/{number}": os.urandom(1_200_000) for bucket in PLACEMENTS for number in range(OBJECTS)}
    for number, (path, body) in enumerate(bodies.items()):
        reply = cluster.request(list(REGIONS)[number % len(REGIONS)], "PUT", path, body)
        assert reply.status == 200, reply
    return bodies


def replace_member(cluster):
    others = [name for name in REGIONS if name != "n3"]
    before = pieces(cluster, others)
    cluster.serve("n5", "--name", "n5", "--join", cluster.token(), "--region", REGIONS["n3"], *REPAIR)
    cluster.retry("cluster", "replace", "n3", "n5")
    cluster.kill("n3")
    settle(cluster)
    gone = before - pieces(cluster, others)
    assert not gone, f"the replacement has moved {len(gone)} pieces of other members"
    print(f"the replacement has left all {len(before)} pieces of the other members")


def health(cluster):
    return cluster.json("status", check=False)["status"]["health"]


def settle(cluster):
    """Gives repair every chance to move something: rounds after the grace period, and a scrub."""

    def has_ended(since_ms):
        repair = health(cluster)["repair"]
        return repair and repair["checked_ms"] > since_ms and repair["moving"] + repair["surplus"] + repair["under_replicated"] == 0

    for _ in range(2):
        cluster.retry("scrub")
        since_ms = (time.time() + 2 * GRACE_S) * 1000
        until("repair has ended", lambda since_ms=since_ms: has_ended(since_ms), pause_s=0.5)


def pieces(cluster, members):
    """The inode shows a piece that was written again."""
    return {(path, path.stat().st_ino) for name in members for path in (cluster.directory / name).glob("vault/??/*")}


if __name__ == "__main__":
    main()
