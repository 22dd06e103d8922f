"""Compares what imported keys and anonymous clients may do with what a real MinIO allows them."""

import collections
import json
import os
import random
import subprocess

import rights_policies
import rights_probes as probes
import servers
from rights_probes import OBJECTS, TAGS, Probe
from s3 import Client
from users import account_of

POLICIES = int(os.environ.get("IMPORT_POLICIES", "300"))
SEED = int(os.environ.get("IMPORT_POLICY_SEED", "1"))
BUCKETS = ["data", "data-logs"]
CANNED = ["download", "upload", "public"]
HEADERS = [{}, {"referer": "https://a.example/", "user-agent": "probe"}]


class Store:
    def __init__(self, account, buckets):
        self.account, self.root, self.client = account, Client(account), Client(account)
        self.versions = {(bucket, each.key): each.id for bucket in buckets for each in self.root.versions(bucket)}

    def allows(self, key, probe, headers):
        self.client.account = self.account if key is None else account_of(self.account, key)
        is_allowed = probe.is_allowed(self.client, self.versions, headers)
        if is_allowed and probe.name == "publish":
            # The upload of an imported user succeeds, but must be private.
            return b"AllUsers" in self.root.ok("GET", probe.bucket, probe.key, {"acl": ""}).body
        if is_allowed and probe.name == "change tags":
            if OBJECTS[probe.key]:
                self.root.configure(probe.bucket, "tagging", TAGS.format("high"), probe.key)
            else:
                self.root.ok("DELETE", probe.bucket, probe.key, {"tagging": ""})
        return is_allowed

    def buckets(self, key):
        self.client.account = account_of(self.account, key)
        return {name.text for name in self.client.send("GET").xml().iterfind("Buckets/Bucket/Name")} - {"data-local", "data-fork"}


def rights(work):
    chance = random.Random(SEED)
    with servers.minio(work, work / "minio") as source, servers.entangle(work) as target:
        keys, public = fill(work, source, chance)
        root = Client(target)
        root.ok("PUT", "data-local")
        root.ok("PUT", "data-local", "open/a.txt")
        report = servers.Import(work, source, target, "--users", work / "old-iam-info.zip", "--findings", work / "findings").finish()
        assert report["users"]["added"] == len(keys), report
        findings = [json.loads(line) for line in (work / "findings").read_text().splitlines()]
        reduced = {each["subject"].removeprefix("user ") for each in findings if each["code"] in ("no_rights", "fewer_rights", "policy_missing")}
        old, new = Store(source, BUCKETS), Store(target, BUCKETS)
        for bucket in [*BUCKETS, *public]:
            version = root.ok("PUT", bucket, "open/withdrawn").headers.get("x-amz-version-id", "null")
            root.ok("POST", f"_entangle/v1/snapshots/{bucket}", body=b'{"create":{"name":"before"}}')
            root.ok("DELETE", bucket, "open/withdrawn", {"versionId": version})
        check_probes(old, new)
        counts, failures = collections.Counter(), []
        for name, policies in (keys | public).items():
            caller = ("", [name]) if name in public else (name, BUCKETS)
            differences = [text for text in compare(old, new, caller, chance, counts) if text.startswith("gains") or name not in reduced]
            if differences:
                failures.append(f"{name}: {'; '.join(differences[:6])}\n  {json.dumps(policies)}")
        print(f"{len(keys)} keys and {len(public)} bucket policies, {len(reduced)} with a reported loss: {dict(counts)}\n{report['counts']}")
        assert not failures, f"seed {SEED}, {len(failures)} differ:\n" + "\n".join(failures[:20])
        assert len(reduced) <= 5 + len(keys) // 8, report["findings"]


def fill(work, source, chance):
    """Returns the policies of each key and of each public bucket."""

    def mc(*arguments):
        done = subprocess.run(["mc", *arguments], env=servers.mc_environment(work, old=source), cwd=work, capture_output=True, check=False)
        assert done.returncode == 0, done

    keys = rights_policies.write_identities(work / "identities.zip", chance, POLICIES)
    mc("admin", "cluster", "iam", "import", "old", "identities.zip")
    mc("admin", "cluster", "iam", "export", "old")
    root, public = Client(source), {}
    for bucket in [*BUCKETS, *CANNED, *(f"site-{number}" for number in range(POLICIES // 5))]:
        root.ok("PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": "true"} if bucket == "data" else {})
        for key, headers in OBJECTS.items():
            root.ok("PUT", bucket, key, headers=headers, body=b"x")
        if bucket in CANNED:
            mc("anonymous", "set", bucket, f"old/{bucket}")
            public[bucket] = bucket
        # MinIO refuses a bucket policy whose actions do not fit its resources.
        while bucket not in BUCKETS and bucket not in public:
            policy = rights_policies.policy(chance, bucket)
            status = root.send("PUT", bucket, query={"policy": ""}, body=json.dumps(policy).encode()).status
            assert status in (204, 400), status
            public |= {bucket: policy} if status == 204 else {}
    return keys, public


def check_probes(old, new):
    """A probe that fails before the access check, or that nobody may send, would compare nothing."""
    blind = [probe for probe in probes.beyond_minio("data") if not new.allows(None, probe, {})]
    for bucket in BUCKETS:
        for probe in [*probes.everyday(bucket), *probes.on_bucket(bucket), *probes.on_object(bucket, "secret/b.csv")]:
            for store, sent in [(new, probe), *((old, each) for each in probe.equivalents or [probe])]:
                if store.allows("nobody", sent, {}) or not store.allows(None, sent, {}):
                    blind.append((store.account.access_key, sent[:5]))
    assert not blind, blind


def compare(old, new, caller, chance, counts):
    """Tries every operation. To save time, all but the everyday ones use one random object, and go to MinIO only if Entangle allows them."""
    key, buckets = caller
    bucket = chance.choice(buckets)
    everyday = [probe for name in buckets for probe in probes.everyday(name)] + [Probe("read public", "GET", "public", "open/a.txt")]
    for probe in [*everyday, *probes.on_bucket(bucket), *probes.on_object(bucket, chance.choice(list(OBJECTS)))]:
        headers = chance.choice(HEADERS)
        is_allowed = new.allows(key, probe, headers)
        counts["allowed" if is_allowed else "refused"] += 1
        if (is_allowed or probe in everyday) and is_allowed != any(old.allows(key, each, headers) for each in probe.equivalents or [probe]):
            yield f"{'gains' if is_allowed else 'loses'} {probe[:5]}{' with headers' * bool(headers)}"
    yield from (f"gains {probe[:5]}" for probe in probes.beyond_minio(bucket) if new.allows(key, probe, {}))
    before, after = old.buckets(key), new.buckets(key)
    if before != after:
        yield f"{'gains' if after - before else 'loses'} the names of {sorted(before ^ after)[:3]}"
