"""A bucket with versioning and one without are copied to a store under load. The copies must equal them."""

import concurrent.futures
import json
import os
import random

import servers
from buckets import tagging
from harness.polling import until
from load import EVERYTHING, MIB, RECUT, Load

CHANGES = int(os.environ.get("REPLICATION_CHANGES", "600"))
SEED = os.environ.get("REPLICATION_SEED") or str(random.randrange(1 << 32))
# A bucket of the store that nothing is copied to.
BYSTANDER = "bystander"
# A store that cleaned the keys of PATHS would overwrite these.
NEIGHBOURS = ("victim", "path/victim")
PATHS = {"/victim", "path//victim", "path/./victim", "path/../victim", f"../{BYSTANDER}/victim", f"../{BYSTANDER}/new"}
LONG_SEGMENT, BACKSLASH, FULL_DIRECTORY = "long/" + "s" * 256, "path\\victim", "full/"
AWKWARD = PATHS | {LONG_SEGMENT, BACKSLASH, FULL_DIRECTORY}
# As the manual's table of stores has it.
REFUSED = {"MinIO": PATHS | {LONG_SEGMENT}, "SeaweedFS": AWKWARD, "Entangle": set()}


def check(start_store, work):
    print(f"seed {SEED}")
    with start_store(work) as store, servers.source(work) as source:
        bystander = store.bucket(BYSTANDER).create()
        bystander.put("victim", b"untouched")
        untouched = bystander.read("victim")
        plain, versioned = Pair(source, store, "plain", is_versioned=False), Pair(source, store, "versioned", is_versioned=True)
        for step in (Pair.copy_existing_objects, Pair.follow_a_load, Pair.meet_awkward_keys):
            with concurrent.futures.ThreadPoolExecutor() as pool:
                list(pool.map(step, (plain, versioned)))
        assert store.bucket_names() == {BYSTANDER, plain.copy.name, versioned.copy.name}
        assert bystander.keys() == {"victim"} and bystander.read("victim") == untouched
        plain.notice_changes_of_the_copy()


class Pair:
    """A bucket and its copy."""

    def __init__(self, source, store, name, is_versioned):
        self.source, self.store, self.name, self.is_versioned = source, store, name, is_versioned
        self.bucket, self.copy = source.bucket(name).create(is_versioned), store.bucket(f"{name}-copy").create(is_versioned)
        self.keys = store.add_key([self.copy.name, BYSTANDER], servers.RIGHTS_WITH_DELETIONS)
        self.load = Load(self.bucket, SEED)

    def copy_existing_objects(self):
        self.load.write_every_kind("existing/")
        self.load.change_at_random(CHANGES // 6)
        for key in NEIGHBOURS:
            self.load.put(key)
        self.add_rule()
        self.expect_equal("the existing objects")

    def add_rule(self):
        target = f"to-{self.name}"
        flags = ["--store-credentials", self.source.credentials_file(self.keys), *(["--target-ca", self.store.ca] if self.store.ca else [])]
        self.source.run("target", "add-store", target, f"{self.store.url}/{self.copy.name}", "--bucket", self.name, "--deletions", *flags)
        self.source.run("target", "test", target)
        rule = {"ID": "all", "Status": "Enabled", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": {"Status": "Enabled"}}
        rule["Destination"] = {"Bucket": f"arn:aws:s3:::{target}"}
        document = json.dumps({"Role": "", "Rules": [rule]})
        self.source.aws("s3api", "put-bucket-replication", "--bucket", self.name, "--replication-configuration", document)
        stored = json.loads(self.source.aws("s3api", "get-bucket-replication", "--bucket", self.name))
        assert stored["ReplicationConfiguration"]["Rules"] == [rule], stored

    def follow_a_load(self):
        load = self.load
        load.change_every_kind("existing/")
        load.write_every_kind("new/")
        if self.is_versioned:
            version = load.put("deleted-by-id").headers["x-amz-version-id"]
            until("the version is copied", lambda: self.copy.call("HEAD", "deleted-by-id").status == 200)
            load.delete("deleted-by-id", version)
        else:
            load.put(f"one-request-{RECUT}", 65 * MIB + 1, EVERYTHING)
        load.change_at_random(CHANGES)
        self.expect_equal("the load")
        assert self.bucket.ok("HEAD", "new/described").headers["x-amz-replication-status"] == "COMPLETED"

    def meet_awkward_keys(self):
        refused = REFUSED[self.store.name]
        for key in sorted(AWKWARD):
            self.load.put(key)
        self.load.change_at_random(CHANGES // 6)
        self.load.put("last")

        def names_them(copy):
            return {problem["key"] for problem in copy["problems"]} == refused and (copy["refused"], copy["held"]) == (len(refused), 0)

        self.source.wait_for(self.name, f"names {sorted(refused)}", names_them)
        until("later writes are copied", lambda: self.bucket.ok("HEAD", "last").headers["x-amz-replication-status"] == "COMPLETED")
        self.compare(self.load.keys - refused)
        assert (named := self.source.differences(self.name)).keys() == refused, named
        for key in refused:
            assert self.bucket.ok("HEAD", key).headers["x-amz-replication-status"] == "FAILED", key
        # Their deletion must not reach a neighbour either.
        for key in AWKWARD:
            self.load.delete(key)
        self.expect_equal(f"{len(refused)} refused keys")

    def notice_changes_of_the_copy(self):
        same_bytes = self.bucket.ok("GET", "new/described").body
        self.copy.put("victim", bytes(100), {"content-type": "binary/octet-stream"})
        self.copy.ok("DELETE", "new/medium")
        self.copy.put("new/described", same_bytes, EVERYTHING | {"x-amz-meta-author": "another"})
        self.copy.put("new/copied", same_bytes, EVERYTHING | {"cache-control": "no-store"})
        self.copy.set_tags("new/even-parts", {"team": "another"})
        self.copy.put(f"new/uneven-parts-{RECUT}", bytes(11 * MIB + 8), EVERYTHING)
        self.copy.put("extra", b"extra", tagging({"only": "here"}))
        changed = {"victim", "new/medium", "new/described", "new/copied", "new/even-parts", f"new/uneven-parts-{RECUT}", "extra"}
        assert (named := self.source.differences(self.name)).keys() == changed, named
        self.source.run("replication", "resync", self.name, "--overwrite", "--yes")
        self.expect_equal(f"{len(changed)} changes of the copy and a resync")

    def expect_equal(self, after):
        self.source.wait_copied(self.name)
        self.compare(self.load.keys)
        # rclone takes an empty object whose key ends with a slash for a directory.
        files = sum(not key.endswith("/") for key in self.load.keys)
        assert (matches := self.source.check_with_rclone(self.name, self.store, self.copy.name)) == files, (matches, files)
        assert not (named := self.source.differences(self.name)), named
        print(f"{self.name}: {len(self.load.keys)} objects are equal after {after}")

    def compare(self, keys):
        assert self.bucket.keys() == self.load.keys
        listed = self.copy.keys()
        assert listed == keys, f"{self.copy.name} lacks {sorted(keys - listed)}, and should not have {sorted(listed - keys)}"
        differences = []
        for key in sorted(keys):
            ours, theirs = self.bucket.read(key), self.copy.read(key)
            if key.endswith(RECUT):
                theirs = theirs._replace(etag=ours.etag)
            differences += [f"{key!r}: {field} {a} became {b}" for field, a, b in zip(ours._fields, ours, theirs, strict=True) if a != b]
        assert not differences, f"{self.copy.name} differs:\n" + "\n".join(differences)
