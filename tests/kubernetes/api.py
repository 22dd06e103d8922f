"""The Kubernetes API of the test's control plane."""

import functools
import json
import ssl

import urllib3


class ApiError(Exception):
    pass


@functools.cache
def connections():
    """The pool replaces connections that the server has closed while they were idle."""
    context = ssl.create_default_context(cafile="ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return urllib3.HTTPSConnectionPool("node", 6443, ssl_context=context, timeout=60, maxsize=16, retries=False)


def call(method, path, body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": "Bearer test-token", "Content-Type": kind}
    try:
        response = connections().urlopen(method, path, None if body is None else json.dumps(body), headers)
    except urllib3.exceptions.HTTPError as error:
        raise ApiError(str(error)) from error
    text = response.data
    if response.status == 404 and method == "GET":
        return None
    if response.status >= 300:
        raise ApiError(f"{method} {path}: {text.decode()}")
    return json.loads(text)


def items(path):
    return call("GET", path)["items"]


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    ready = any(found["type"] == "Ready" and found["status"] == "True" for found in conditions)
    return ready and "deletionTimestamp" not in pod["metadata"]
