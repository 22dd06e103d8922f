"""Signature Version 4. On purpose, this shares no code with the server's check of signatures or with the crate `client`."""

import base64
import functools
import hashlib
import hmac
import http.client
import json
import time
import urllib.parse
from collections.abc import Iterable, Mapping
from typing import NamedTuple

ALGORITHM, UNSIGNED = "AWS4-HMAC-SHA256", "UNSIGNED-PAYLOAD"
# An access key and its secret.
Keys = tuple[str, str]
KEYS = "TESTROOT", "tests-secret-0123456789"


class Account(NamedTuple):
    """A key at an S3 server on the loopback interface."""

    port: int
    access_key: str = KEYS[0]
    secret_key: str = KEYS[1]

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def keys(self) -> Keys:
        return self.access_key, self.secret_key

    def sign(self, method: str, target: str, headers: Mapping[str, str] | None = None) -> dict[str, str]:
        """Returns all headers of a request. Names must be in lower case, and a query as `query` encodes it."""
        (path, _, parameters), (now, scope) = target.partition("?"), _now_and_scope()
        own = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": UNSIGNED, "x-amz-date": now}
        signed = dict(sorted({**own, **(headers or {})}.items()))
        names, lines = ";".join(signed), "".join(f"{name}:{value}\n" for name, value in signed.items())
        request = f"{method}\n{path}\n{parameters}\n{lines}\n{names}\n{signed['x-amz-content-sha256']}"
        signature = self._signature(scope, f"{ALGORITHM}\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}")
        return signed | {"authorization": f"{ALGORITHM} Credential={self.access_key}/{scope}, SignedHeaders={names}, Signature={signature}"}

    def sign_form(self, bucket: str, fields: Mapping[str, str]) -> dict[str, str]:
        """Returns all fields of a POST upload, with a policy that allows exactly these."""
        now, scope = _now_and_scope()
        signed = {**fields, "x-amz-algorithm": ALGORITHM, "x-amz-credential": f"{self.access_key}/{scope}", "x-amz-date": now}
        conditions = [{name: value} for name, value in (signed | {"bucket": bucket}).items()]
        policy = base64.b64encode(json.dumps({"expiration": "2200-01-01T00:00:00Z", "conditions": conditions}).encode()).decode()
        return signed | {"policy": policy, "x-amz-signature": self._signature(scope, policy)}

    def _signature(self, scope: str, text: str) -> str:
        return hmac.digest(_signing_key(self.secret_key, scope), text.encode(), "sha256").hex()


class Reply(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage


class Connection(http.client.HTTPConnection):
    """Sends signed requests, and never repeats one."""

    def __init__(self, account: Account, timeout: float = 300) -> None:
        super().__init__("127.0.0.1", account.port, timeout=timeout)
        self.account = account

    def call(self, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> Reply:
        response = self.stream(method, target, body, headers)
        return Reply(response.status, response.read(), response.headers)

    def stream(
        self, method: str, target: str, body: bytes | Iterable[bytes] = b"", headers: Mapping[str, str] | None = None
    ) -> http.client.HTTPResponse:
        """Leaves the body of the response unread."""
        self.request(method, target, body, self.account.sign(method, target, headers))
        return self.getresponse()


def query(parameters: Mapping[str, object]) -> str:
    """Returns the canonical query string with its `?`, or nothing."""
    return "?" + urllib.parse.urlencode(sorted(parameters.items()), quote_via=urllib.parse.quote) if parameters else ""


def curl(keys: Keys = KEYS) -> list[str]:
    """The start of a command that signs its requests, and fails at the first error. Needs curl 7.75."""
    command = ["curl", "--disable", "--silent", "--show-error", "--fail", "--fail-early", "--noproxy", "*"]
    return [*command, "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(keys), "--header", f"x-amz-content-sha256: {UNSIGNED}"]


def _now_and_scope() -> tuple[str, str]:
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    return now, f"{now[:8]}/us-east-1/s3/aws4_request"


@functools.cache
def _signing_key(secret_key: str, scope: str) -> bytes:
    key = f"AWS4{secret_key}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key
