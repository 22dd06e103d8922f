"""Sends every operation, header, parameter and XML element of botocore's S3 model to a node of NODE_BINARY.

Each must be refused unless understood.py lists it, so a newer model fails this test only where Entangle would ignore something.
For a listed header or parameter, this test shows that it is accepted; the tests of its feature show its effect.
"""

import base64
import collections
import contextlib
import copy
import fnmatch
import hashlib
import re
import sys
import urllib.parse

import botocore.parsers
import botocore.serialize
import botocore.session
import understood
from harness import nodes, processes, signing

MODEL = botocore.session.get_session().get_service_model("s3")
# NotImplemented and MethodNotAllowed. The response to a HEAD has only its status.
REFUSALS = (501, 405)
BODY = b"body"


class Walk:
    def __init__(self, connection):
        self.connection, self.counts, self.failures = connection, collections.Counter(), []
        self.owner = self.call("ListBuckets")["Owner"]
        self.documents = understood.documents(self.owner, f'"{hashlib.md5(BODY).hexdigest()}"')

    def operation(self, name):
        shape, values = MODEL.operation_model(name).input_shape, self.prepare(name)
        base = {member: values.get(member) or sample(shape.members[member]) for member in shape.required_members}
        if name == "ListDirectoryBuckets":
            # Without its parameter, this request is a ListBuckets to another host.
            base["MaxDirectoryBuckets"] = 1
        if name not in [*understood.OPERATIONS.split(), *self.documents]:
            # The path of this operation reads as an invalid bucket name.
            expect = self.expect_invalid if name == "WriteGetObjectResponse" else self.expect
            expect("operations", "refused", name, self.send(name, base))
            return
        if name in self.documents:
            self.elements(name, base)
            base[shape.serialization["payload"]] = self.documents[name][0]
        if name == "CopyObject":
            base["MetadataDirective"] = "REPLACE"
        self.expect("operations", "served", name, self.send(name, base))
        for member, inner in shape.members.items():
            kind = {"header": "headers", "headers": "headers", "querystring": "parameters"}.get(inner.serialization.get("location"))
            if kind:
                value = f"id={self.owner['ID']}" if member.startswith("Grant") else values.get(member) or sample(inner)
                self.expect(kind, verdict(name, member), f"{name} {member}", self.send(name, base | {member: value}))
        self.expect("inventions", "refused", f"{name} with a new header", self.send(name, base, headers={"x-amz-future": "1"}))
        self.expect("inventions", "refused", f"{name} with a new subresource", self.send(name, base, query={"future": ""}))
        logged = self.send(name, base, headers={"x-amzn-trace-id": "1"}, query={"x-id": name, "x-user": "", "job": "7"})
        self.expect("inventions", "harmless", f"{name} with an application's parameters", logged)

    def prepare(self, name):
        """Gives the operation a bucket, an object and an upload of its own. Returns valid values for members of its input."""
        place = {"Bucket": name.lower(), "Key": "key"}
        values = {"CopySource": f"{name.lower()}/key", "BucketNamespace": "global", "ContentLength": len(BODY), "StorageClass": "STANDARD"}
        values |= place | dict.fromkeys(("ExpectedBucketOwner", "ExpectedSourceBucketOwner"), self.owner["ID"])
        if name != "CreateBucket":
            self.call("CreateBucket", Bucket=place["Bucket"], ObjectLockEnabledForBucket=True)
            values["VersionId"] = self.call("PutObject", **place)["VersionId"]
        if "UploadId" in MODEL.operation_model(name).input_shape.members:
            values["UploadId"] = self.call("CreateMultipartUpload", **place)["UploadId"]
            self.call("UploadPart", **place, UploadId=values["UploadId"], PartNumber=1)
        return values

    def elements(self, name, base):
        """Each document succeeds, but not with any other element of the model, nor with an invented one."""
        request = MODEL.operation_model(name).input_shape
        payload, documents = request.serialization["payload"], self.documents[name]
        shape = request.members[payload]
        served = {wire_path(path, inner, member) for each in documents for path, inner, value in structures(shape, each) for member in value}
        self.counts["elements", "served"] += len(served)
        seen = set(served)
        for document in copy.deepcopy(documents):
            arguments = base | {payload: document}
            for path, inner, value in list(structures(shape, document)):
                for member in inner.members:
                    if (element := wire_path(path, inner, member)) not in seen:
                        seen.add(element)
                        original = dict(value)
                        value[member] = sample(inner.members[member])
                        if member == "EmailAddress":
                            value["Type"] = "AmazonCustomerByEmail"
                        # A part's checksum and a default KMS key are served, and show it by refusing this wrong value.
                        outcome = "served" if member.removeprefix("Checksum") in (*understood.ALGORITHMS, "KMSMasterKeyID") else "refused"
                        self.expect_invalid("elements", outcome, f"{name} {element}", self.send(name, arguments))
                        del value[member]
                        value.update(original)
            body = serialize(name, arguments)["body"]
            for end in re.finditer(rb"(?<=>)</\w+>", body):
                extended = body[: end.start()] + b"<Future>1</Future>" + body[end.start() :]
                self.expect_invalid("inventions", "refused", f"{name} with a new element before {end[0]}", self.send(name, arguments, body=extended))
            self.call(name, **arguments)
            if (read := name.replace("Put", "Get")) != name:
                stored = self.call(read, **{member: base[member] for member in ("Bucket", "Key") if member in base})
                if not contains(stored.get(payload, stored), document):
                    self.failures.append(f"{name} of {document} reads back as {stored}")

    def expect(self, kind, outcome, what, reply):
        self.counts[kind, outcome] += 1
        # After a denial or a server error, the response says nothing about the feature.
        if (reply.status in REFUSALS) != (outcome == "refused") or reply.status in (403, 500, 503):
            self.failures.append(f"{what} should be {outcome}, but got {reply.status} {reply.body[:300]}")

    def expect_invalid(self, kind, outcome, what, reply):
        self.counts[kind, outcome] += 1
        if reply.status not in (400, 501):
            self.failures.append(f"{what} is ignored: {reply.status} {reply.body[:300]}")

    def call(self, name, **arguments):
        reply = self.send(name, arguments)
        assert reply.status < 300, f"{name} {arguments}: {reply.status} {reply.body}"
        if name == "PutObject":
            return {"VersionId": reply.headers["x-amz-version-id"]}
        response = {"status_code": reply.status, "headers": {}, "body": reply.body}
        return botocore.parsers.create_parser("rest-xml").parse(response, MODEL.operation_model(name).output_shape)

    def send(self, name, arguments, headers=None, query=None, body=None):
        """Uses no client, which would send some operations to other hosts."""
        request = serialize(name, arguments)
        path, _, subresources = request["url_path"].partition("?")
        query = dict(urllib.parse.parse_qsl(subresources, keep_blank_values=True)) | dict(request["query_string"]) | (query or {})
        body = BODY if name in ("PutObject", "UploadPart") else body or request["body"]
        headers = {header.lower(): str(value) for header, value in request["headers"].items()} | (headers or {})
        if body:
            headers["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        return self.connection.call(request["method"], path + signing.query(query), body, headers)


def serialize(name, arguments):
    return botocore.serialize.create_serializer("rest-xml", include_validation=False).serialize_to_request(arguments, MODEL.operation_model(name))


def verdict(operation, member):
    for outcome, rows in (("served", understood.SERVED.items()), ("harmless", understood.HARMLESS)):
        for members, operations, *_ in rows:
            if member in members.split() and any(fnmatch.fnmatchcase(operation, pattern) for pattern in operations.split()):
                return outcome
    return "refused"


def sample(shape):
    """A value of the right type."""
    match shape.type_name:
        case "structure":
            return {name: sample(shape.members[name]) for name in shape.required_members or list(shape.members)[:1]}
        case "list":
            return [sample(shape.member)]
        case "string":
            return shape.enum[0] if shape.enum else "AAAA"
        case other:
            return {"map": {"a": "b"}, "blob": BODY, "boolean": True, "integer": 1, "long": 1, "timestamp": understood.FUTURE}[other]


def structures(shape, value, path=""):
    """Yields the path, the shape and the value of each structure in a document."""
    if shape.type_name == "list":
        for item in value:
            yield from structures(shape.member, item, path)
    elif shape.type_name == "structure":
        yield path, shape, value
        for member, inner in value.items():
            yield from structures(shape.members[member], inner, wire_path(path, shape, member))


def wire_path(path, shape, member):
    return f"{path}/{shape.members[member].serialization.get('name', member)}"


def contains(found, wanted):
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(contains(found.get(name), value) for name, value in wanted.items())
    if isinstance(wanted, list):
        return all(any(contains(item, value) for item in found or []) for value in wanted)
    # A setting that is off may be left out, and so may the default storage class.
    return found == wanted or (found is None and wanted in ("Disabled", "STANDARD"))


def main():
    with processes.workspace() as directory:
        program = nodes.Program(directory)
        with program.node("data") as node, contextlib.closing(signing.Connection(node.account)) as connection:
            # No rule of the test matches an event, so nothing is sent there.
            program.run("target", "add", "hook", f"{node.account.url}/hook", "--endpoint", node.account.url)
            # No rule selects an object either.
            credentials = directory / "credentials"
            credentials.touch(0o600)
            credentials.write_text("[default]\naws_access_key_id = none\naws_secret_access_key = none\n")
            store = ("store", f"{node.account.url}/copy", "--bucket", "putbucketreplication", "--store-credentials", credentials)
            program.run("target", "add-store", *store, "--endpoint", node.account.url)
            walk = Walk(connection)
            for name in MODEL.operation_names:
                walk.operation(name)
    print(f"botocore {botocore.__version__}:", ", ".join(f"{count} {kind} {outcome}" for (kind, outcome), count in sorted(walk.counts.items())))
    sys.exit("\n".join(walk.failures) or None)


if __name__ == "__main__":
    main()
