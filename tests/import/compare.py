"""Compares two stores through the S3 API alone. It shares no code with the importer, and does not use its records.

Usage: PYTHONPATH=tests python3 tests/import/compare.py PORT ACCESS_KEY SECRET_KEY PORT ACCESS_KEY SECRET_KEY
"""

import itertools
import json
import multiprocessing
import sys
from datetime import datetime
from email.header import decode_header, make_header

from harness.signing import Account
from s3 import Client

PROCESSES = 4
HEADERS = {
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-type",
    "expires",
    "last-modified",
    "x-amz-object-lock-mode",
    "x-amz-server-side-encryption",
}
SETTINGS = {
    "versioning": "VersioningConfiguration",
    "object-lock": "ObjectLockConfiguration",
    "encryption": "ServerSideEncryptionConfiguration",
    "tagging": "Tagging",
    "cors": "CORSConfiguration",
    "lifecycle": "LifecycleConfiguration",
}


def compare(source, target, buckets=None):
    """Returns the differences, and the numbers of keys and of versions compared."""
    old, new = Client(source), Client(target)
    differences, keys, versions = [], 0, 0
    if not buckets and sorted(old.buckets()) != new.buckets():
        return [f"buckets: {old.buckets()} and {new.buckets()}"], 0, 0
    with multiprocessing.Pool(PROCESSES, connect, (source, target)) as pool:
        for bucket in buckets or old.buckets():
            differences += unequal(bucket, settings(old, bucket), settings(new, bucket))
            left, right = pool.starmap(histories, [(0, bucket), (1, bucket)])
            pairs = []
            for key in left.keys() | right.keys():
                if key in left and listed(left[key]) != listed(right.get(key, [])):
                    left[key] = as_served(old, bucket, left[key])
                found = unequal(f"{bucket}/{key!r}", listed(left.get(key, [])), listed(right.get(key, [])))
                differences += found
                if not found:
                    pairs += [(bucket, *pair) for pair in zip(left[key], right[key], strict=True) if not pair[0].is_marker]
            differences += itertools.chain(*pool.starmap(compare_version, sorted(pairs), 200))
            keys, versions = keys + len(left), versions + sum(map(len, left.values()))
    return differences, keys, versions


def connect(*accounts):
    global clients
    clients = [Client(account) for account in accounts]


def unequal(subject, left, right):
    names = sorted(name for name in left.keys() | right.keys() if left.get(name) != right.get(name))
    return [f"{subject}: {name} is {left.get(name)!r:.300} in the source and {right.get(name)!r:.300} in the copy" for name in names]


def histories(side, bucket):
    found = {}
    for version in clients[side].versions(bucket):
        found.setdefault(version.key, []).append(version)
    # A store may list a page's delete markers apart from its versions. Each kind keeps its order.
    return {key: sorted(history, key=lambda version: version.is_marker) for key, history in found.items()}


def as_served(client, bucket, history):
    """Corrects the source's listing of the version `null` where the source's own responses to HEAD contradict it.

    SeaweedFS lists that version last, always as the latest, and at times with another ETag than it serves.
    """
    null = next((version for version in history if version.id == "null" and not version.is_marker), None)
    if null is None:
        return history
    served = null._replace(etag=client.ok("HEAD", bucket, null.key, {"versionId": "null"}).headers["etag"].strip('"'))
    if null.is_latest:
        current = client.send("HEAD", bucket, null.key)
        assert current.status in (200, 404), current
        if current.status == 200 and current.headers.get("x-amz-version-id", "null") == "null":
            return [served, *(version for version in history if version is not null)]
        served = served._replace(is_latest=False)
    return [served if version is null else version for version in history]


def listed(history):
    def describe(version):
        return version.is_marker, version.is_latest, version.id == "null", datetime.fromisoformat(version.modified), version.etag, version.size

    return {f"version {index}": describe(version) for index, version in enumerate(history)}


def compare_version(bucket, old, new):
    return unequal(f"{bucket}/{old.key!r} {old.id}", content(clients[0], bucket, old), content(clients[1], bucket, new))


def content(client, bucket, version):
    query = {"versionId": version.id}
    response = client.ok("GET", bucket, version.key, query)
    headers = response.headers
    found = {name: value for name, value in headers.items() if name in HEADERS}
    found |= {name: str(make_header(decode_header(value))) for name, value in headers.items() if name.startswith("x-amz-meta-")}
    found |= {"body": response.body, "etag": headers["etag"].strip('"'), "held": headers.get("x-amz-object-lock-legal-hold") == "ON"}
    if until := headers.get("x-amz-object-lock-retain-until-date"):
        found["retained until"] = datetime.fromisoformat(until)
    if headers.get("x-amz-tagging-count", "0") != "0":
        tags = client.ok("GET", bucket, version.key, {"tagging": "", **query}).xml().iter("Tag")
        found["tags"] = {tag.findtext("Key"): tag.findtext("Value") for tag in tags}
    if "-" in version.etag:
        numbers = range(1, int(version.etag.rpartition("-")[2]) + 1)
        found["part sizes"] = [len(client.ok("GET", bucket, version.key, {"partNumber": number, **query}).body) for number in numbers]
    return found


def settings(client, bucket):
    def leaves(element):
        return [f"{element.tag}/{leaf}" for child in element for leaf in leaves(child)] if len(element) else [f"{element.tag}={element.text}"]

    found = {}
    for name, root in SETTINGS.items():
        response = client.send("GET", bucket, query={name: ""})
        assert response.status in (200, 404, 501), (bucket, name, response)
        if response.status == 200 and response.xml().tag == root:
            parts = ([leaf for leaf in leaves(part) if not leaf.endswith(("=None", "=false"))] for part in response.xml())
            found[name] = sorted(sorted(part) for part in parts if part) or None
    # A policy is translated, so its effect is compared and not its text.
    anonymous = Client(Account(client.account.port, "", ""))
    found["has policy"] = client.send("GET", bucket, query={"policy": ""}).status == 200
    found["anonymous access"] = [anonymous.send("GET", bucket, key).status == 200 for key in ("", "public/page", "private/page")]
    return found


if __name__ == "__main__":
    stores = [Account(int(sys.argv[at]), *sys.argv[at + 1 : at + 3]) for at in (1, 4)]
    result = dict(zip(("differences", "keys", "versions"), compare(*stores), strict=True))
    print(json.dumps(result, indent=1))
    sys.exit(1 if result["differences"] else 0)
