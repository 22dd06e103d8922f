"""An application moves from MinIO to Entangle and back, in the steps of docs/migrate.md#keep-a-way-back."""

import relay
import servers
from copies import CHANGES, SEED
from load import RECUT, Load


def check(work):
    print(f"seed {SEED}")
    variables = dict(zip(("ENTANGLE_SOURCE_ACCESS_KEY", "ENTANGLE_SOURCE_SECRET_KEY"), servers.STORE_KEYS, strict=True))
    with servers.minio(work) as minio, servers.source(work, **variables) as entangle, relay.recording(minio.root.port) as recorder:
        for name in ("plain", "versioned"):
            move_and_return(entangle, minio, recorder, name)
        copy_without_the_right_to_delete(entangle, minio)


def check_first_changes(work):
    """An application may delete an object as soon as the rule is acknowledged, before anything has begun to copy."""
    with servers.minio(work) as minio, servers.source(work) as entangle:
        flags = ["--store-credentials", entangle.credentials_file(servers.STORE_KEYS), "--deletions"]
        for name in (f"bucket-{number}" for number in range(8)):
            old, new = minio.bucket(name).create(), entangle.bucket(name).create()
            for bucket in (old, new):
                bucket.put("key", b"in both")
            entangle.run("replication", "add", f"s3://{name}", f"{minio.url}/{name}", *flags)
            new.ok("DELETE", "key")
            entangle.wait_for(name, "has no lag", lambda copy: copy["lag_known"] and copy["compared"] is None and not copy["lag_ms"])
            assert not old.keys(), f"the deletion was not passed on: {entangle.status(name)}"


def move_and_return(entangle, minio, recorder, name):
    is_versioned = name == "versioned"
    old, new = minio.bucket(name).create(is_versioned), entangle.bucket(name)
    application = Load(old, SEED)
    application.write_every_kind("untouched/")
    application.write_every_kind("changed/")
    application.change_at_random(CHANGES // 3)
    application.put("deleted")
    application.delete("deleted")
    imported = {key: old.versions(key) for key in application.keys | {"deleted"}}
    entangle.run("import", minio.url, "--bucket", name, "--delete", "--switch-over", "--compare", "bytes")

    # The rule names the store by another address than the import did, and has a key with fewer rights.
    credentials = entangle.credentials_file(minio.add_key([name], servers.RIGHTS_WITH_DELETIONS))
    flags = ["--store-credentials", credentials, "--delete-markers", "--deletions"]
    entangle.run("replication", "add", f"s3://{name}", f"{recorder.url}/{name}", *flags)
    entangle.wait_copied(name)
    assert not written(recorder, name) & imported.keys(), written(recorder, name)
    assert {key: old.versions(key) for key in imported} == imported

    application.bucket = new
    application.change_every_kind("changed/")
    application.write_every_kind("new/")
    application.change_at_random(CHANGES // 3)
    entangle.wait_copied(name)
    # A comparison, as after a restore or a move, must not send imported objects either.
    entangle.run("replication", "resync", name)
    entangle.wait_copied(name)

    assert not (named := entangle.differences(name, "--download")), named
    entangle.run("replication", "remove", name)
    assert old.keys() == application.keys, old.keys() ^ application.keys
    for key in application.keys:
        ours, theirs = new.read(key), old.read(key)
        assert ours == (theirs._replace(etag=ours.etag) if key.endswith(RECUT) else theirs), (key, ours, theirs)
    entangle.check_with_rclone(name, minio, name)

    untouched = {key for key in imported if key.startswith("untouched/")} | {"deleted"}
    retagged = {"changed/described", "changed/even-parts", f"changed/uneven-parts-{RECUT}"}
    sent = written(recorder, name)
    assert {key for key in application.keys if key.startswith("new/")} <= sent, "the relay has missed writes"
    assert not sent & untouched, sent & untouched
    assert not (resent := written(recorder, name, but="tagging") & retagged), resent
    for key, versions in imported.items():
        now = old.versions(key)
        if key in untouched | retagged:
            assert now == versions, (key, versions, now)
        elif is_versioned:
            assert now[-len(versions) :] == versions, f"{key!r} has lost versions"
    print(f"{name}: MinIO has all {len(application.keys)} objects, and got no write for the {len(untouched)} keys that were left alone")


def copy_without_the_right_to_delete(entangle, minio):
    """By default no deletion is passed on, so the key needs no right for it."""
    name = "kept"
    copy, load = minio.bucket(name).create(), Load(entangle.bucket(name).create(), SEED)
    load.write_every_kind("")
    credentials = entangle.credentials_file(minio.add_key([name], servers.RIGHTS))
    entangle.run("replication", "add", f"s3://{name}", f"{minio.url}/{name}", "--store-credentials", credentials)
    entangle.wait_copied(name)
    all_keys = set(load.keys)
    load.change_every_kind("")
    entangle.wait_copied(name)
    assert copy.keys() == all_keys, copy.keys() ^ all_keys
    assert not (named := entangle.differences(name)), named
    print(f"{name}: the copy keeps {len(all_keys - load.keys)} deleted objects")


def written(recorder, bucket, but=None):
    """The keys of all requests that could change an object, except those with the parameter `but`."""
    changes = [(path, query) for method, path, query in recorder.requests if method not in ("GET", "HEAD")]
    return {path.removeprefix(f"/{bucket}/") for path, query in changes if path.startswith(f"/{bucket}/") and query.rstrip("=") != but}
