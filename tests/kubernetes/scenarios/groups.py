"""A store of several groups, each of them a resource."""

import subprocess

from api import call
from steps import (
    CLUSTERS,
    SMALL,
    because,
    change,
    claims,
    create,
    entangle,
    kill,
    pods,
    resources,
    responds,
    secret,
    settled,
    wait,
)
from workload import s3_client

BUCKETS = resources("entanglebuckets")
COMMON = {"pod": SMALL, "storage": {"deleteWithCluster": True}}
UNAVAILABLE = 5


def begin_drain(administrator):
    """The command asks for a retry until the name of the new pod resolves."""
    try:
        return entangle(administrator, "group", "drain", "eu", "--location", "america", "--force", "--no-wait")
    except subprocess.CalledProcessError as error:
        if error.returncode != UNAVAILABLE:
            raise
        print(error.stdout.decode(), flush=True)
        return None


def second_group():
    """The example of the manual."""
    locations = [{"name": "europe", "groups": ["eu"]}]
    create(CLUSTERS, "hub", COMMON | {"members": 1, "invitations": ["eu", "us"], "locations": locations, "tenants": {"namespaces": ["default"]}})
    try:
        administrator = secret("hub-credentials")
        secret("hub-invite-eu")
        spec = {"members": 3, "join": {"name": "hub-invite-eu"}, "group": "eu", "region": "europe-west2", "regions": ["europe-west2"]}
        create(CLUSTERS, "hub-eu", COMMON | spec)
        wait("a root of one and a group of three", lambda: settled(3, "hub-eu") and settled(1, "hub"))
        assert [location["name"] for location in entangle(administrator, "location", "list")["locations"]] == ["europe"]

        create(BUCKETS, "patients", {"cluster": {"name": "hub"}, "location": "europe", "deletionPolicy": "Delete"})
        wait("a bucket in the location", lambda: because(f"{BUCKETS}/patients", "Ready", "Provisioned"))
        wait("both Services", lambda: responds("hub.default.svc") and responds("hub-eu.default.svc"))
        far, near = s3_client(administrator), s3_client(administrator, "http://hub-eu.default.svc:9000")
        (bucket,) = (found["Name"] for found in far.list_buckets()["Buckets"])
        assert far.get_bucket_location(Bucket=bucket)["LocationConstraint"] == "europe"
        far.put_object(Bucket=bucket, Key="record", Body=bytes(1 << 20))
        assert near.get_object(Bucket=bucket, Key="record")["Body"].read() == bytes(1 << 20)

        kill(pods("hub-eu")[0])
        change("hub", members=3)
        wait("the root has grown, and the other group has not", lambda: settled(3, "hub") and settled(3, "hub-eu"))
        assert far.get_object(Bucket=bucket, Key="record")["Body"].read() == bytes(1 << 20)

        secret("hub-invite-us")
        create(CLUSTERS, "hub-us", COMMON | {"members": 1, "join": {"name": "hub-invite-us"}, "group": "us"})
        wait("a third group", lambda: settled(1, "hub-us") and entangle(administrator, "group", "list")["groups"][2]["state"] == "active")
        entangle(administrator, "location", "add", "america", "--groups", "us")
        call("DELETE", f"{CLUSTERS}/hub-eu")
        wait("the group is kept for its bucket", lambda: because(f"{CLUSTERS}/hub-eu", "Stalled", "DeletionRefused"))
        assert near.get_object(Bucket=bucket, Key="record")["Body"].read() == bytes(1 << 20)
        wait("the drain has begun", lambda: begin_drain(administrator))
        wait("the drained group is deleted", lambda: not call("GET", f"{CLUSTERS}/hub-eu"))
        assert far.get_object(Bucket=bucket, Key="record")["Body"].read() == bytes(1 << 20)
    finally:
        # A group with buckets goes with the root.
        for name in ("hub-eu", "hub-us", "hub"):
            if call("GET", f"{CLUSTERS}/{name}"):
                call("DELETE", f"{CLUSTERS}/{name}")
        wait("the volumes are deleted", lambda: not any(map(claims, ("hub", "hub-eu", "hub-us"))))
