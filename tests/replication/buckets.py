"""Writes and reads one bucket of any store, over HTTP or HTTPS."""

import base64
import contextlib
import email.header
import hashlib
import ssl
from typing import NamedTuple
from urllib.parse import quote, unquote_plus, urlencode
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from harness import signing

CONTENT_HEADERS = ("content-type", "content-encoding", "content-disposition", "content-language", "cache-control", "expires")
METADATA = "x-amz-meta-"


class Object(NamedTuple):
    """What a copy must have in common with its source."""

    sha256: str
    etag: str
    headers: dict
    metadata: dict
    tags: dict


class Bucket:
    """With the name "", requests go to the store itself. `ca` selects HTTPS."""

    def __init__(self, account, name, ca=None):
        self.account, self.name = account, name
        self.tls = ca and ssl.create_default_context(cafile=ca)

    def call(self, method, key="", query=None, body=b"", headers=None):
        target = f"/{self.name}" + (f"/{quote(key)}" if key else "") + signing.query(query or {})
        with contextlib.closing(signing.Connection(self.account)) as connection:
            connection.connect()
            if self.tls:
                connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=connection.host)
            return connection.call(method, target, body, headers)

    def ok(self, method, key="", query=None, body=b"", headers=None):
        reply = self.call(method, key, query, body, headers)
        assert reply.status < 300, f"{method} {self.name}/{key!r} {query} at port {self.account.port}: {reply.status} {reply.body[:400]}"
        return reply

    def create(self, is_versioned=False):
        self.ok("PUT")
        if is_versioned:
            self._configure("", "versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        return self

    def put(self, key, body, headers=None):
        return self.ok("PUT", key, body=body, headers=headers)

    def put_parts(self, key, parts, headers=None):
        upload = {"uploadId": parse(self.ok("POST", key, {"uploads": ""}, headers=headers)).findtext("UploadId")}
        listed = ""
        for number, part in enumerate(parts, 1):
            etag = self.ok("PUT", key, upload | {"partNumber": number}, part).headers["etag"]
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        self.ok("POST", key, upload, f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode())

    def copy(self, origin, key, headers=None):
        self.put(key, b"", {"x-amz-copy-source": quote(f"/{self.name}/{origin}"), **(headers or {})})

    def set_tags(self, key, tags):
        if not tags:
            self.ok("DELETE", key, {"tagging": ""})
            return
        listed = "".join(f"<Tag><Key>{escape(name)}</Key><Value>{escape(value)}</Value></Tag>" for name, value in tags.items())
        self._configure(key, "tagging", f"<Tagging><TagSet>{listed}</TagSet></Tagging>")

    def read(self, key):
        reply = self.ok("GET", key)
        headers = {name.lower(): value for name, value in reply.headers.items()}
        tags = parse(self.ok("GET", key, {"tagging": ""})).iter("Tag")
        return Object(
            hashlib.sha256(reply.body).hexdigest(),
            headers["etag"],
            {name: headers[name] for name in CONTENT_HEADERS if name in headers},
            {name.removeprefix(METADATA): decode(value) for name, value in headers.items() if name.startswith(METADATA)},
            {tag.findtext("Key"): tag.findtext("Value") for tag in tags},
        )

    def keys(self):
        found, position = set(), {}
        while True:
            page = parse(self.ok("GET", query={"list-type": 2, "encoding-type": "url", **position}))
            found |= {unquote_plus(key.text) for key in page.iterfind("Contents/Key")}
            if page.findtext("IsTruncated") != "true":
                return found
            position = {"continuation-token": page.findtext("NextContinuationToken")}

    def versions(self, key):
        """The ID and the time of each version and delete marker, newest first."""
        page = parse(self.ok("GET", query={"versions": "", "encoding-type": "url", "prefix": key}))
        assert page.findtext("IsTruncated") != "true"
        entries = [entry for entry in page if entry.tag in ("Version", "DeleteMarker") and unquote_plus(entry.findtext("Key")) == key]
        return [(entry.findtext("VersionId"), entry.findtext("LastModified")) for entry in entries]

    def _configure(self, key, setting, document):
        body = document.encode()
        self.ok("PUT", key, {setting: ""}, body, {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()})


def tagging(tags):
    return {"x-amz-tagging": urlencode(tags, quote_via=quote)}


def encode(text):
    """S3 takes and returns metadata that is not ASCII in the encoding of RFC 2047."""
    return f"=?UTF-8?B?{base64.b64encode(text.encode()).decode()}?="


def decode(value):
    return str(email.header.make_header(email.header.decode_header(value)))


def parse(reply):
    root = ElementTree.fromstring(reply.body)
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    return root
