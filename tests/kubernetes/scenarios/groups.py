"""A store of two groups, each of them a resource."""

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


def second_group():
    """The example of the manual."""
    locations = [{"name": "europe", "groups": ["eu"]}]
    create(CLUSTERS, "hub", COMMON | {"members": 1, "invitations": ["eu"], "locations": locations, "tenants": {"namespaces": ["default"]}})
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
        call("DELETE", f"{BUCKETS}/patients")
        wait("the bucket is deleted", lambda: not call("GET", f"{BUCKETS}/patients"))
        assert not near.list_buckets()["Buckets"]
    finally:
        for name in ("hub-eu", "hub"):
            if call("GET", f"{CLUSTERS}/{name}"):
                call("DELETE", f"{CLUSTERS}/{name}")
        wait("the volumes are deleted", lambda: not claims("hub") and not claims("hub-eu"))
