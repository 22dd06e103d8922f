"""Continues an import that release 0.3.0 began: first into the old node, and then into the upgraded one."""

import os
import random
from unittest import mock

import faults
import fill
import servers
from s3 import Client

BUCKETS = ["plain", "versioned", "locked"]


def upgrade(work):
    old_release, chance = mock.patch.dict(os.environ, NODE_BINARY=os.environ["OLD_BINARY"]), random.Random(1)
    with servers.minio(work, work / "minio") as source:
        client = Client(source)
        for bucket in BUCKETS:
            client.ok("PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": str(bucket == "locked").lower()})
            for key in ("kept", "replaced", "gone-0", "gone-1", "gone-2"):
                fill.write_once(client, chance, bucket, key)
        fill.set_versioning(client, "versioned", "Enabled")

        def change_and_import(target, number):
            for bucket in BUCKETS:
                fill.write_once(client, chance, bucket, "replaced")
                client.configure(bucket, "tagging", faults.TAGS.format(number), "kept")
                gone = next(client.versions(bucket, f"gone-{number}"))
                client.ok("DELETE", bucket, gone.key, {"versionId": gone.id})
            report = servers.Import(work, source, target, "--delete", "--compare", "bytes").finish()
            assert report["exit"] == 0, report
            for bucket in report["buckets"]:
                assert number == 0 or [bucket[name] for name in ("copied", "updated", "deleted")] == [1, 1, 1], report
                assert faults.contents(client, bucket["name"]) == faults.contents(Client(target), bucket["name"])

        old_release.start()
        with servers.entangle(work) as target:
            change_and_import(target, 0)
            old_release.stop()
            change_and_import(target, 1)
        with servers.entangle(work) as target:
            change_and_import(target, 2)
