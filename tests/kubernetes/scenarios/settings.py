"""The settings and the status of a store."""

import contextlib
import json
import os
import subprocess
import urllib.request

from api import call, is_ready, items
from steps import (
    CORE,
    POOLS,
    SMALL,
    because,
    change,
    conditions,
    create,
    entangle,
    expect_refusal,
    files_of,
    has_gateways,
    image,
    pods,
    responds,
    secret,
    settled,
    shared_claims,
    solo,
    wait,
    warnings,
)
from workload import s3_client


def stalled():
    huge = {"resources": {"requests": {"cpu": "1000"}}}
    with solo(image=image("missing")) as cluster:
        found = wait("a missing image is reported", lambda: because(cluster, "Stalled", "ImagePullFailed"))
        assert found["status"] == "True" and image("missing") in found["message"], found
        change("solo", image=image("new"), pod=huge)
        found = wait("a member that fits nowhere is reported", lambda: because(cluster, "Stalled", "Unschedulable"))
        assert "Insufficient cpu" in found["message"], found
        change("solo", pod=SMALL)
        wait("the corrected store settles", lambda: settled(1, "solo") and because(cluster, "Stalled", "NoFailure"))
        create(POOLS, "huge", {"cluster": "solo", "replicas": 1, "pod": huge})
        wait("a gateway that fits nowhere is reported", lambda: because(f"{POOLS}/huge", "Stalled", "Unschedulable"))
        call("DELETE", f"{POOLS}/huge")
        assert {"ImagePullFailed", "Unschedulable"} <= dict(warnings()).keys()


def cluster_version():
    """A new store of one member starts at the first cluster version."""
    with solo(finalizeUpgrades=False) as cluster:
        wait("one member", lambda: settled(1, "solo"))
        before = call("GET", cluster)["status"]["clusterVersion"]
        change("solo", finalizeUpgrades=True)
        wait("the cluster version is raised", lambda: settled(1, "solo") and call("GET", cluster)["status"]["clusterVersion"] > before)


def vaults():
    claims = shared_claims("east", "north")
    listed = [{"name": name, "url": f"/mnt/{name}", "region": name} for name in claims]
    with solo(sharedClaims=claims, vaults=listed, placement={"data": 1, "parity": 1}, autopilot="optimizer"):
        create(POOLS, "direct", {"cluster": "solo", "replicas": 1, "directVaults": True, "pod": SMALL})
        credentials = secret("solo-credentials")
        wait("a gateway", lambda: has_gateways(1, "direct"))
        events = "/apis/events.k8s.io/v1/namespaces/default/events"
        wait("the placement", lambda: any(event.get("note") == "Set the default placement" for event in items(events)))
        assert entangle(credentials, "autopilot", "status")["local"]["mode"] == "optimizer"
        wait("the gateway's Service", lambda: responds("direct-gateway.default.svc"))
        s3 = s3_client(credentials, "http://direct-gateway.default.svc:9000")
        s3.create_bucket(Bucket="large")
        s3.put_object(Bucket="large", Key="key", Body=bytes(1 << 20))
        assert s3.get_object(Bucket="large", Key="key")["Body"].read() == bytes(1 << 20)
        gateway = next(filter(is_ready, pods("direct")))["status"]["podIP"]
        with urllib.request.urlopen(f"http://{gateway}:9600/status") as status:
            assert json.load(status)["vaults"]["written_bytes"] > 2 << 20
        assert all(files_of(claim) for claim in claims)
        call("DELETE", f"{POOLS}/direct")
        wait("the deleted pool's token is revoked", lambda: not call("GET", f"{CORE}/secrets/direct-gateway"))


def disks():
    def online():
        with contextlib.suppress(subprocess.CalledProcessError):
            return [disk["state"] for disk in entangle(credentials, "disk", "list")["disks"]].count("online")

    def shards(disk):
        return [path for path in files_of(f"{member}-disk-{disk}") if path.suffix == ".v1"]

    storage = {"deleteWithCluster": True, "disks": {"count": 3, "size": "1Gi"}}
    with solo(storage=storage, placement={"data": 2, "parity": 1}):
        credentials = secret("solo-credentials")
        events = "/apis/events.k8s.io/v1/namespaces/default/events"
        uid = wait("one member", lambda: settled(1, "solo") and pods("solo")[0]["metadata"]["ownerReferences"][0]["uid"])
        wait("the code", lambda: any((event.get("note"), event["regarding"].get("uid")) == ("Set the default placement", uid) for event in items(events)))
        # The Service is routed a moment after its pod is ready.
        wait("three disks, through the Service", lambda: online() == 3)
        member = pods("solo")[0]["metadata"]["name"]
        s3 = s3_client(credentials, ca="ca.crt")
        s3.create_bucket(Bucket="large")
        s3.put_object(Bucket="large", Key="key", Body=bytes(1 << 20))
        assert [len(shards(disk)) for disk in (1, 2, 3)] == [1, 1, 1]
        expect_refusal(lambda: change("solo", storage={"disks": {"count": 2}}), "cannot be removed or reduced")
        change("solo", storage={"disks": {"count": 4}})
        wait("a fourth disk", lambda: settled(1, "solo") and online() == 4)
        shards(1)[0].unlink()
        assert s3.get_object(Bucket="large", Key="key")["Body"].read() == bytes(1 << 20)


def backup():
    schedule = {"schedule": "* * * * *", "url": "/mnt/backups", "keySecret": "backup-key", "keep": 2}
    with solo(sharedClaims=shared_claims("backups"), backup=schedule) as cluster:
        wait("the missing key is reported", lambda: "backup-key does not exist" in conditions(cluster).get("Stalled", {}).get("message", ""))
        call("POST", f"{CORE}/secrets", {"metadata": {"name": "backup-key"}, "stringData": {"key": os.urandom(32).hex()}})
        outcome = wait("a scheduled backup", lambda: (settled(1, "solo") or {}).get("BackupSucceeded"), 600)
        assert outcome["status"] == "True" and files_of("backups"), outcome
