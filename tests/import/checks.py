"""Imports from a real MinIO and a real SeaweedFS. `run.sh` describes the checks and their settings."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
import zipfile
from pathlib import Path
from unittest import mock

import fill
import servers
import users
from compare import compare
from faults import faults
from harness.polling import until
from later_runs import later_runs
from rights import rights
from s3 import Client
from servers import Import, cli
from upgrade import upgrade

KEYS = int(os.environ.get("IMPORT_KEYS", "2000"))
started = time.monotonic()


def say(text):
    print(f"{time.monotonic() - started:5.0f} s  {text}", flush=True)


@contextlib.contextmanager
def filled_minio(work):
    data = Path(os.environ.get("IMPORT_MINIO_DIR", work / "minio"))
    is_new = not (data / "plain").exists()
    with servers.minio(work, data) as source:
        if is_new:
            fill.fill(source, KEYS)
            say(f"filled MinIO with {KEYS} keys")
        yield source


@contextlib.contextmanager
def writes_to(source):
    """Adds, replaces, retags, holds and deletes objects, among them those that the import has already copied."""
    stop, counts = threading.Event(), []

    def write():
        client, chance, count = Client(source), random.Random(), 0
        tags = "<Tagging><TagSet><Tag><Key>changed</Key><Value>{}</Value></Tag></TagSet></Tagging>"
        while not stop.wait(0.02):
            bucket, key = chance.choice(["plain", "versioned", "suspended", "locked"]), fill.key_of(chance.randrange(300))
            step = chance.choice(["put", "put", "new", "delete", "delete version", "tag", "hold"])
            history = [version for version in client.versions(bucket, key) if version.key == key]
            objects = [version for version in history if not version.is_marker]
            if step in ("put", "new"):
                fill.write_once(client, chance, bucket, key if step == "put" else f"{key}-{chance.getrandbits(40)}")
            elif step == "delete":
                client.ok("DELETE", bucket, key)
            elif step == "delete version" and history and bucket != "locked":
                client.ok("DELETE", bucket, key, {"versionId": chance.choice(history).id})
            elif step == "tag" and objects:
                client.configure(bucket, "tagging", tags.format(count), key, {"versionId": chance.choice(objects).id})
            elif step == "hold" and objects and bucket == "locked":
                hold = f"<LegalHold><Status>{chance.choice(['ON', 'OFF'])}</Status></LegalHold>"
                client.configure(bucket, "legal-hold", hold, key, {"versionId": chance.choice(objects).id})
            else:
                continue
            count += 1
        counts.append(count)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    assert counts and counts[0] > 0, "the writer failed"
    say(f"the source took {counts[0]} writes during the import")


def kill_in(bucket, work, source, target):
    """Starts an import, and kills it once it is in the middle of a bucket."""
    client = Client(target)

    def has_begun():
        assert running.process.poll() is None, f"the import ended before it could be killed: {running.finish()}"
        listing = client.send("GET", bucket, query={"list-type": 2, "max-keys": 1, "start-after": "1/"})
        return listing.status == 200 and listing.xml().find("Contents") is not None

    running = Import(work, source, target, "--delete")
    until(f"the import reaches {bucket}", has_begun, 600)
    running.process.kill()
    running.process.wait()
    say(f"killed the import in the bucket {bucket}")


def expect_equal(source, target, buckets=None):
    differences, keys, versions = compare(source, target, buckets)
    assert not differences, f"{len(differences)} differences:\n" + "\n".join(differences[:30])
    say(f"the independent comparison found no difference in {keys} keys with {versions} versions")


def summarize(what, report):
    copied, deleted = (sum(bucket[name] for bucket in report["buckets"]) for name in ("copied", "deleted"))
    say(f"{what}: {copied} copied, {deleted} deleted, peak memory {report['peak_mib']:.1f} MiB, findings {report['counts']}")
    return copied


def move(work, source, target):
    with writes_to(source):
        kill_in("plain", work, source, target)
        kill_in("versioned", work, source, target)
        report = Import(work, source, target, "--delete").finish()
        assert report["exit"] in (0, 1, 3), report
        summarize("the run under writes", report)
    rules = Client(target).send("GET", "versioned", query={"lifecycle": ""}).body
    assert b"Enabled" not in rules, rules
    report = Import(work, source, target, "--delete", "--switch-over").finish()
    summarize("the last run", report)
    assert report["exit"] == 0, json.dumps(report["findings"], indent=1)
    expect_equal(source, target)


def minio(work):
    with filled_minio(work) as source, servers.entangle(work) as target:
        move(work, source, target)
        # The comparison must notice a change, and a later run must leave the change alone.
        client = Client(target)
        client.ok("PUT", "encrypted", "small", body=b"newer!")
        client.configure("odd-keys", "tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>", "null")
        buckets = ["encrypted", "odd-keys"]
        report = Import(work, source, target, "--delete", *(f"--bucket={bucket}" for bucket in buckets)).finish()
        assert summarize("a run after local writes", report) == 0
        subjects = {difference.split(":")[0].split()[0] for difference in compare(source, target, buckets)[0]}
        assert subjects == {"encrypted/'small'", "odd-keys/'null'"}, subjects


def seaweedfs(work):
    with servers.seaweedfs(work) as source, servers.entangle(work) as target:
        fill.fill(source, min(KEYS, 1000), is_minio=False)
        report = Import(work, source, target, "--switch-over", "--compare", "bytes").finish()
        summarize("SeaweedFS", report)
        assert report["exit"] == 0, json.dumps(report["findings"], indent=1)
        expect_equal(source, target)
        report = Import(work, source, target).finish()
        assert (summarize("a second run", report), report["exit"]) == (0, 0), json.dumps(report["findings"], indent=1)


# Huge pages round each of the allocator's regions up to 2 MiB, which blurs the difference that is measured.
@mock.patch.dict(os.environ, MIMALLOC_ALLOW_THP="0")
def memory(work):
    """Imports the buckets with 2% and with 60% of the keys, each in a process of its own."""
    with filled_minio(work) as source, servers.entangle(work) as target:
        small, large = (Import(work, source, target, "--bucket", bucket).finish() for bucket in ("suspended", "plain"))
        assert summarize("small bucket", small) * 10 < summarize("large bucket", large)
        # The large bucket has multipart objects, whose buffers are bounded by --parallel.
        assert large["peak_mib"] < small["peak_mib"] + 24


def identities(work):
    with servers.minio(work, work / "minio") as source, servers.entangle(work) as target:
        client = Client(source)
        for bucket in ("plain", "versioned", "empty"):
            client.ok("PUT", bucket)
        for key in ("public/page", "public/other", "private/page", "home/alice/note", "home/bob/note"):
            client.ok("PUT", "plain", key)
        client.ok("PUT", "versioned", "special/many-versions")
        client.configure("plain", "policy", json.dumps({"Version": "2012-10-17", "Statement": users.BUCKET_POLICY}))
        export = without_policy_of_orphan(users.create(work, source))
        (work / "secret").write_text("another-secret")
        assert cli(target, "keys", "add", "taken", "--secret-file", work / "secret", "--allow", "read:s3://empty")["ok"]

        dry = Import(work, source, target, "--users", export, "--dry-run").finish()
        assert len(cli(target, "keys", "list")["keys"]) == 2 and not Client(target).buckets()
        reports = [dry] + [Import(work, source, target, "--users", export).finish() for _ in range(2)]
        for report in reports:
            found = {(each["code"], each["subject"]) for each in report["findings"] if each["severity"] != "note"}
            expected = {("no_rights", f"user {name}") for name in ("orphan", "ldap-bound", "former-member")}
            expected |= {("admin_rights", "user boss"), ("admin_rights", "user operator"), ("key_exists", "user taken")}
            assert (report["exit"], found) == (1, expected), report
        assert [report["users"]["added"] for report in reports] == [len(users.KEYS) - 1] * 2 + [0]
        assert "secret-of" not in json.dumps(reports) + (work / "import.log").read_text()

        keys = {key["access_key"]: key for key in cli(target, "keys", "list")["keys"]}
        assert [name for name, key in keys.items() if key["kind"] != "limited"] == [target.access_key]
        assert {name for name, key in keys.items() if key["disabled"]} == {"disabled", "disabled-app", "writer-off"}
        assert Client(target._replace(access_key="taken", secret_key="another-secret")).send("GET", "empty").status == 200
        for key in ["", *users.KEYS]:
            before, after = users.allowed(source, key), users.allowed(target, key)
            # MinIO lets a user list versions whom it forbids to list.
            lost = {"orphan": before, "taken": before, "blind": {"list versions"}}.get(key, set())
            assert after == before - lost, f"{key!r} gained {after - before} and lost {before - after}"
        for key in ("uploader", "writer"):
            uploader = Client(users.account_of(target, key))
            assert uploader.send("PUT", "plain", "acl", headers={"x-amz-acl": "public-read"}).status == 200
            assert b"AllUsers" not in Client(target).send("GET", "plain", "acl", {"acl": ""}).body
        say(f"{len(users.KEYS)} keys and anonymous clients may do what they could in MinIO, and no more")


def without_policy_of_orphan(export):
    """MinIO refuses to remove a policy that is in use, so the export is edited."""
    edited = export.with_name("edited.zip")
    with zipfile.ZipFile(export) as original, zipfile.ZipFile(edited, "w", zipfile.ZIP_DEFLATED) as archive:
        for name in original.namelist():
            content = json.loads(original.read(name))
            if name.endswith("/user_mappings.json"):
                content["orphan"]["policy"] += ",removed"
            archive.writestr(name, json.dumps(content))
    return edited


def settings(work):
    with servers.minio(work, work / "minio") as source, servers.entangle(work) as target:
        old, new = Client(source), Client(target)
        old.ok("PUT", "logs")
        fill.set_versioning(old, "logs", "Enabled")
        extension = "<Rule><ID>own</ID><Status>Enabled</Status><DelMarkerExpiration><Days>3</Days></DelMarkerExpiration></Rule>"
        old.configure("logs", "lifecycle", fill.LIFECYCLE.replace("<Rule>", extension + "<Rule>", 1))
        tags = "<Tagging><TagSet><Tag><Key>owner</Key><Value>{}</Value></Tag></TagSet></Tagging>"
        old.configure("logs", "tagging", tags.format("old"))
        quota = ["mc", "quota", "set", "old/logs", "--size", "1GiB"]
        subprocess.run(quota, env=servers.mc_environment(work, old=source), check=True, capture_output=True)

        def run(*flags):
            counts = Import(work, source, target, *flags).finish()["counts"]
            counts = {code: count for code, count in counts.items() if code.startswith(("setting_", "awaits_"))}
            statuses = re.findall(r"<Status>(\w)", new.send("GET", "logs", query={"lifecycle": ""}).body.decode())
            buckets = json.loads(new.ok("GET", "_entangle/v1/usage").body)["buckets"]
            return counts, "".join(statuses), [bucket["quota"]["bytes"] for bucket in buckets]

        waiting = {"setting_changed": 1, "awaits_switch_over": 2}
        assert (found := run("--dry-run")) == (waiting, "", []), found
        assert (found := run()) == (waiting, "DDD", [None]), found
        new.configure("logs", "tagging", tags.format("new"))
        for flags in (["--switch-over"], []):
            assert (found := run(*flags)) == ({"setting_changed": 1, "setting_differs": 1}, "EDE", [1 << 30]), found
        assert b"new" in new.ok("GET", "logs", query={"tagging": ""}).body
        say("lifecycle rules and the quota wait for the switch-over, and a changed setting is kept")
        weaker_key(work, source, target)


def weaker_key(work, source, target):
    """A key that may not read a bucket's versioning sees only current objects. The other versions must not count as deleted."""
    old, new = Client(source), Client(target)
    old.ok("PUT", "held", headers={"x-amz-bucket-object-lock-enabled": "true"})
    for body in (b"first", b"second"):
        old.ok("PUT", "held", "key", body=body)
    assert Import(work, source, target, "--bucket=held").finish()["exit"] == 0
    imported = list(new.versions("held"))
    reading = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject"], "Resource": ["arn:aws:s3:::held", "arn:aws:s3:::held/*"]}
    (work / "reading.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [reading]}))
    reader = source._replace(access_key="reader", secret_key="secret-of-reader")
    for command in (
        ["user", "add", "old", reader.access_key, reader.secret_key],
        ["policy", "create", "old", "reading", work / "reading.json"],
        ["policy", "attach", "old", "reading", "--user", reader.access_key],
    ):
        subprocess.run(["mc", "admin", *command], env=servers.mc_environment(work, old=source), check=True, capture_output=True)
    report = Import(work, reader, target, "--bucket=held", "--delete").finish()
    assert list(new.versions("held")) == imported, report
    assert (report["exit"], report["counts"].get("bucket_failed")) == (1, 1), report
    say("a run with a key that cannot see versions removes none")


if __name__ == "__main__":
    checks = {check.__name__: check for check in (settings, identities, later_runs, rights, minio, memory, seaweedfs, faults, upgrade)}
    for name in sys.argv[1:] or checks:
        with tempfile.TemporaryDirectory(prefix="entangle-import-") as directory:
            checks[name](Path(directory))
        say(f"passed: {name}")
