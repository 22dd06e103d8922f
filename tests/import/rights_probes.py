"""One request for each S3 operation. Most writes are invalid in a way that both stores notice only after the access check."""

import json
from typing import NamedTuple

from s3 import content_md5

OBJECTS = {"open/a.txt": {}, "secret/b.csv": {"x-amz-tagging": "class=high"}}
TAGS = "<Tagging><TagSet><Tag><Key>class</Key><Value>{}</Value></Tag></TagSet></Tagging>"
SETTINGS = {
    "GET": "accelerate acl cors encryption lifecycle location logging notification object-lock policy policyStatus replication "
    "requestPayment tagging uploads versioning website",
    "PUT": "acl cors encryption lifecycle notification object-lock policy tagging versioning",
    "DELETE": "cors encryption lifecycle policy replication tagging",
}
# MinIO lacks these. They may not be open to more keys than the bucket policy is.
OTHER_SETTINGS = {
    "GET": "analytics intelligent-tiering inventory metrics ownershipControls publicAccessBlock",
    "PUT": "accelerate logging ownershipControls publicAccessBlock requestPayment website",
    "DELETE": "ownershipControls publicAccessBlock website",
}


class Probe(NamedTuple):
    name: str
    method: str
    bucket: str
    key: str = ""
    query: dict | None = None
    headers: dict | None = None
    body: bytes = b""
    # What MinIO is asked instead; it must allow one of them.
    equivalents: tuple = ()

    def is_allowed(self, client, versions, common):
        """`versions` has this store's ID for the text VERSION. `common` are further headers."""
        version = versions.get((self.bucket, self.key), "null")
        query = {name: value.replace("VERSION", version) for name, value in (self.query or {}).items()}
        body = self.body.replace(b"VERSION", version.encode())
        headers = common | (content_md5(body) if body else {}) | (self.headers or {})
        if self.name == "form upload":
            response = post_form(client, self.bucket, self.key, common)
        else:
            response = client.send(self.method, self.bucket, self.key, query, headers, body)
        assert response.status not in (429, 503) and b"SignatureDoesNotMatch" not in response.body, (self, response)
        return response.status != 403 and b"<Code>AccessDenied<" not in response.body

    def or_with(self, headers):
        """Entangle looks some values up that MinIO takes from the headers of the request."""
        return self._replace(equivalents=(self, self._replace(headers=(self.headers or {}) | headers)))


def everyday(bucket):
    """Requests that must get the same decision from both stores."""
    for query in ({}, {"prefix": ""}, {"list-type": "2", "prefix": "open/", "delimiter": "/", "max-keys": "5"}):
        yield Probe("list", "GET", bucket, query=query)
    for key in OBJECTS:
        yield Probe("read", "GET", bucket, key)
        yield Probe("read version", "GET", bucket, key, {"versionId": "VERSION"})
        yield Probe("write", "PUT", bucket, key, headers=content_md5(b"other"), body=b"x")
        yield Probe("delete", "DELETE", bucket, key.replace("/", "/gone-"))


def on_bucket(bucket):
    def configure(method, name):
        return Probe(f"{method} {name}", method, bucket, query={name: ""}, body=b"<Invalid/>" * (method == "PUT"))

    for method, names in SETTINGS.items():
        yield from (configure(method, name) for name in names.split())
        policy = configure("GET" if method == "GET" else "PUT", "policy")
        yield from (configure(method, name)._replace(equivalents=(policy,)) for name in OTHER_SETTINGS[method].split())
    yield from (Probe(f"{method} bucket", method, bucket) for method in ("HEAD", "PUT", "DELETE"))
    yield Probe("create with lock", "PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": "true"})
    yield Probe("list versions", "GET", bucket, query={"versions": "", "prefix": "open/", "max-keys": "1"})
    # MinIO sends no headers before the first event.
    invalid = Probe("listen", "GET", bucket, query={"events": "none"})
    yield invalid._replace(query={"events": "s3:ObjectCreated:*"}, equivalents=(invalid,))


def on_object(bucket, key):
    new, tags, source = key.replace("/", "/new-"), OBJECTS[key], {"x-amz-copy-source": f"{bucket}/{key}"}
    for query in ({}, {"versionId": "VERSION"}):
        yield Probe("head", "HEAD", bucket, key, query)
        yield from (Probe(f"read {name}", "GET", bucket, key, query | {name: ""}) for name in ("acl", "tagging", "retention", "legal-hold"))
        yield Probe("attributes", "GET", bucket, key, query | {"attributes": ""}, {"x-amz-object-attributes": "ETag"}).or_with(tags)
        yield Probe("write acl", "PUT", bucket, key, query | {"acl": ""}, {"x-amz-acl": "private"})
        yield Probe("change tags", "PUT", bucket, key, query | {"tagging": ""}, body=TAGS.format("low").encode())
        yield Probe("change tags", "DELETE", bucket, key, query | {"tagging": ""})
    yield Probe("hold", "PUT", bucket, key, {"legal-hold": ""}, body=b"<Invalid/>")
    for headers in (
        {"x-amz-tagging": "class=high", "x-amz-acl": "private"},
        {"x-amz-server-side-encryption": "AES256", "x-amz-storage-class": "STANDARD", "x-amz-tagging": "class=low&other=1"},
    ):
        yield Probe("write with headers", "PUT", bucket, key, headers=headers | content_md5(b"other"), body=b"x")
    yield Probe("form upload", "POST", bucket, new)
    yield Probe("copy", "PUT", bucket, new, headers=source | tags | {"x-amz-tagging-directive": "REPLACE"})
    yield Probe("delete version", "DELETE", bucket, new, {"versionId": "null"})
    for version in ("", "<VersionId>null</VersionId>"):
        yield Probe("delete many", "POST", bucket, query={"delete": ""}, body=f"<Delete><Object><Key>{new}</Key>{version}</Object></Delete>".encode())
    upload = {"uploadId": "0" * 56}
    yield Probe("begin upload", "POST", bucket, new, {"uploads": ""})
    yield Probe("part", "PUT", bucket, new, upload | {"partNumber": "1"}, body=b"x")
    yield Probe("copy part", "PUT", bucket, new, upload | {"partNumber": "1"}, source).or_with(tags)
    yield from (Probe(f"{method} upload", method, bucket, new, upload, body=b"<Invalid/>" * (method == "POST")) for method in ("GET", "POST", "DELETE"))
    if bucket == "data":
        until = "2200-01-01T00:00:00Z"
        retention = f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>".encode()
        for headers in ({}, {"x-amz-bypass-governance-retention": "true"}):
            yield Probe("retain", "PUT", bucket, key, {"retention": ""}, headers, retention)
        for headers in ({"x-amz-object-lock-legal-hold": "ON"}, {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": until}):
            yield Probe("write locked", "PUT", bucket, new, headers=headers | content_md5(b"other"), body=b"x")


def beyond_minio(bucket):
    """What nobody could do in MinIO: read a deleted object, publish by ACL, or use a bucket that only Entangle has."""
    alias, key = f"{bucket}--before-s3alias", "open/withdrawn"
    for query in ({}, {"versionId": "null"}, {"tagging": ""}):
        yield Probe("read alias", "GET", alias, key, query)
    yield from (Probe("list alias", "GET", alias, query=query) for query in ({}, {"versions": ""}))
    yield Probe("read by header", "HEAD", bucket, key, headers={"x-entangle-snapshot": "before"})
    yield Probe("copy from alias", "PUT", bucket, "open/copy", headers={"x-amz-copy-source": f"{alias}/{key}"})
    fork = json.dumps({"fork": {"source": bucket, "at": {"snapshot": "before"}}}).encode()
    yield Probe("fork", "POST", "_entangle/v1/snapshots/data-fork", body=fork)
    yield Probe("publish", "PUT", bucket, "open/published", headers={"x-amz-acl": "public-read"})
    yield Probe("read local bucket", "GET", "data-local", "open/a.txt")


def post_form(client, bucket, key, headers):
    account, fields = client.account, {"key": key}
    if account.access_key:
        fields = account.sign_form(bucket, fields)
    body = "".join(f'--cut\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items())
    body += '--cut\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\nx\r\n--cut--\r\n'
    unsigned = type(client)(account._replace(access_key=""))
    return unsigned.send("POST", bucket, headers=headers | {"content-type": "multipart/form-data; boundary=cut"}, body=body.encode())
