"""A small S3 client on one kept-alive connection. An SDK costs more CPU for each call than the servers do."""

import base64
import hashlib
import socket
import time
from typing import NamedTuple
from urllib.parse import quote, unquote_plus
from xml.etree import ElementTree

from harness import signing


class Response(NamedTuple):
    status: int
    headers: dict
    body: bytes

    def xml(self):
        root = ElementTree.fromstring(self.body)
        for element in root.iter():
            element.tag = element.tag.rpartition("}")[2]
        return root


class Version(NamedTuple):
    key: str
    id: str
    is_marker: bool
    is_latest: bool
    modified: str
    etag: str
    size: int


class Client:
    def __init__(self, account):
        self.account, self.connection = account, None

    def send(self, method, bucket="", key="", query=None, headers=None, body=b""):
        target = "/" + bucket + ("/" + quote(key) if key else "") + signing.query(query or {})
        if self.account.access_key:
            headers = self.account.sign(method, target, headers)
        else:
            headers = {**(headers or {}), "host": f"127.0.0.1:{self.account.port}"}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"{method} {target} HTTP/1.1\r\n{lines}content-length: {len(body)}\r\n\r\n"
        is_reused = self.connection is not None
        try:
            return self.exchange(method, head.encode() + body)
        except ConnectionError:
            # The server may have closed an idle connection.
            self.connection = None
            if not is_reused:
                raise
            return self.exchange(method, head.encode() + body)

    def ok(self, method, bucket="", key="", query=None, headers=None, body=b""):
        for _ in range(100):
            response = self.send(method, bucket, key, query, headers, body)
            if response.status not in (429, 500, 503):
                break
            time.sleep(0.2)
        assert response.status < 300, f"{method} {self.account.url}/{bucket}/{key!r} {query}: {response.status} {response.body[:400]}"
        return response

    def configure(self, bucket, setting, document, key="", query=None):
        body = document.encode()
        return self.ok("PUT", bucket, key, {setting: "", **(query or {})}, content_md5(body), body)

    def buckets(self):
        return [name.text for name in self.ok("GET").xml().iterfind("Buckets/Bucket/Name")]

    def versions(self, bucket, prefix=""):
        """Every version and delete marker, in the order of the server's listing."""
        markers = {}
        while True:
            page = self.ok("GET", bucket, query={"versions": "", "encoding-type": "url", "prefix": prefix, **markers}).xml()
            decode = unquote_plus if page.findtext("EncodingType") == "url" else str
            for entry in page:
                if entry.tag in ("Version", "DeleteMarker"):
                    field, is_marker = entry.findtext, entry.tag == "DeleteMarker"
                    etag, size = ("", 0) if is_marker else (field("ETag").strip('"'), int(field("Size")))
                    is_latest = field("IsLatest") == "true"
                    yield Version(decode(field("Key")), field("VersionId") or "null", is_marker, is_latest, field("LastModified"), etag, size)
            if page.findtext("IsTruncated") != "true":
                return
            markers = {"key-marker": decode(page.findtext("NextKeyMarker"))}
            if version := page.findtext("NextVersionIdMarker"):
                markers["version-id-marker"] = version

    def exchange(self, method, request):
        if self.connection is None:
            self.connection = socket.create_connection(("127.0.0.1", self.account.port), timeout=300)
            self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.reader = self.connection.makefile("rb")
        self.connection.sendall(request)
        line = self.reader.readline()
        if not line:
            raise ConnectionResetError("the server closed the connection")
        status, headers = int(line[9:12]), {}
        while line := self.reader.readline().rstrip(b"\r\n"):
            name, _, value = line.decode(errors="surrogateescape").partition(":")
            headers[name.lower()] = value.strip()
        if method == "HEAD" or status in (204, 304):
            body = b""
        elif headers.get("content-type") == "text/event-stream":
            body, self.connection = b"", None
        elif headers.get("transfer-encoding") == "chunked":
            body = b"".join(iter(self.chunk, b""))
        else:
            body = self.reader.read(int(headers.get("content-length", -1)))
        if headers.get("connection") == "close":
            self.connection = None
        return Response(status, headers, body)

    def chunk(self):
        return self.reader.read(int(self.reader.readline(), 16) + 2)[:-2]


def content_md5(body):
    return {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()}
