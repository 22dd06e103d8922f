"""Imports again and again from a MinIO that changes between runs, through a proxy that injects faults.

No run may remove or weaken what the source still has, and after exit code 0 both stores must serve the same.
IMPORT_SEEDS is a number of seeds, or a range such as 17-17. A seed fixes the changes and the fault of each request.
"""

import collections
import contextlib
import http.server
import os
import random
import re
import threading

import compare
import fill
import servers
from s3 import Client, Response, content_md5

KEYS = ["alpha", "bravo/one", "delta +%"]
ROUNDS = 4
TAGS = "<Tagging><TagSet><Tag><Key>round</Key><Value>{}</Value></Tag></TagSet></Tagging>"


class Proxy(http.server.ThreadingHTTPServer):
    """Forwards to the source, and spoils a share of the responses."""

    request_queue_size = 128

    def __init__(self, source):
        super().__init__(("127.0.0.1", 0), Handler)
        self.source, self.account = source, source._replace(port=self.server_port)
        self.injected = collections.Counter()
        self.plan("", 0, "", [])
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def plan(self, seed, share, pattern, faults):
        self.seed, self.share, self.pattern, self.faults = seed, share, pattern, faults
        self.seen = collections.Counter()

    def spoil(self, request, response):
        """Returns the response, and how many bytes of its body to send."""
        # MinIO draws version IDs at random, and the requests for different keys arrive in any order.
        request = re.sub("versionId=[^&]*", "", request)
        self.seen[request] += 1
        chance, body = random.Random(f"{self.seed} {request} {self.seen[request]}"), response.body
        if not re.search(self.pattern, request) or chance.random() >= self.share:
            return response, None
        fault = chance.choice(self.faults)
        if fault in ("cut", "damage") and not body:
            return response, None
        self.injected["damaged document" if fault == "damage" and body.startswith(b"<") else fault] += 1
        if fault == "cut":
            return response, chance.randrange(len(body))
        if fault == "damage":
            at = chance.randrange(len(body))
            return response._replace(body=body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :]), None
        code = {"403": "AccessDenied", "404": "NoSuchBucket", "503": "SlowDown"}[fault]
        return Response(int(fault), {}, chance.choice([b"", b"no route", f"<Error><Code>{code}</Code></Error>".encode()])), None


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.upstream = Client(self.server.source)
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        response = self.upstream.exchange(self.command, head(self.requestline, self.headers))
        response, length = self.server.spoil(f"{self.command} {self.path}", response)
        headers = {"content-length": len(response.body)} | response.headers
        headers.pop("transfer-encoding", None)
        self.wfile.write(head(f"HTTP/1.1 {response.status} -", headers) + (response.body[:length] if self.command == "GET" else b""))
        self.close_connection = length is not None

    do_HEAD = do_GET


def head(line, headers):
    return "\r\n".join([line, *(f"{name}: {value}" for name, value in headers.items()), "", ""]).encode()


def change(client, chance, bucket, kind):
    key = chance.choice(KEYS)
    history = [version for version in client.versions(bucket) if version.key == key]
    objects = [version for version in history if not version.is_marker]
    step = chance.choice(["put", "parts", "delete", "remove", "tag", "untag", "special", "special"] if objects else ["put", "put", "parts"])
    chosen = {"versionId": chance.choice(history if step == "remove" else objects).id} if objects else {}
    if step in ("put", "parts"):
        options = [{}, {"x-amz-tagging": "first=yes", "x-amz-meta-note": "kept"}, {"x-amz-server-side-encryption": "AES256"}]
        if kind == "locked":
            options += [{"x-amz-object-lock-legal-hold": "ON"}]
            options += [{"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": "2090-01-01T00:00:00Z"}]
        body = b"." + chance.randbytes(chance.randrange(300))
        if step == "put":
            client.ok("PUT", bucket, key, headers=chance.choice(options) | content_md5(body), body=body)
        else:
            fill.write_multipart(client, bucket, key, [len(body)], chance.choice(options))
    elif step == "delete":
        client.ok("DELETE", bucket, key)
    elif step == "remove":
        # MinIO refuses this for a locked version.
        client.send("DELETE", bucket, key, chosen)
    elif step == "tag":
        client.configure(bucket, "tagging", TAGS.format(chance.randrange(1000)), key, chosen)
    elif step == "untag":
        client.ok("DELETE", bucket, key, {"tagging": "", **chosen})
    elif kind == "locked":
        client.configure(bucket, "legal-hold", f"<LegalHold><Status>{chance.choice(['ON', 'OFF'])}</Status></LegalHold>", key, chosen)
    elif kind == "plain":
        fill.write_once(client, chance, bucket, key)


def contents(client, bucket):
    """What a store serves of each version, by key, date, ETag and rank among versions with the same three."""
    if client.send("HEAD", bucket).status == 404:
        return {}
    found, ranks = {}, collections.Counter()
    for version in reversed(list(client.versions(bucket))):
        name = version.key, version.modified, version.etag
        ranks[name] += 1
        served = {"marker": True} if version.is_marker else compare.content(client, bucket, version)
        found[*name, ranks[name]] = served | {"latest": version.is_latest, "null": version.id == "null"}
    return found


def losses(source, before, after):
    return [
        (version, name)
        for version in source.keys() & before.keys()
        for name, value in source[version].items()
        if name != "latest" and value and before[version].get(name) == value != after.get(version, {}).get(name)
    ]


def run_seed(work, proxy, target, seed, exits):
    old, new, chance, bucket = Client(proxy.source), Client(target), random.Random(seed), f"seed-{seed}"
    kind = chance.choice(["plain", "versioned", "suspended", "locked"])
    old.ok("PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": str(kind == "locked").lower()})
    if kind in ("versioned", "suspended"):
        change(old, chance, bucket, kind)
        fill.set_versioning(old, bucket, "Enabled")
    before, damaged_documents = {}, proxy.injected["damaged document"]
    for number in range(ROUNDS):
        is_last = number == ROUNDS - 1
        for _ in range(2 if number else 4):
            change(old, chance, bucket, kind)
        if kind == "suspended" and number == 0:
            fill.set_versioning(old, bucket, "Suspended")
        source = contents(old, bucket)
        # While this object exists, MinIO serves bravo/one but does not list it.
        hides = kind == "plain" and not is_last and any(key == "bravo/one" for key, *_ in before) and chance.random() < 0.5
        if hides:
            old.ok("PUT", bucket, "bravo")
            source |= contents(old, bucket)
        share, pattern = chance.choice([(0.04, ""), (0.25, f"{bucket}/"), (0.25, f"{bucket}/"), (0.15, "versioning|object-lock|encoding-type")])
        proxy.plan(f"{seed} {number}", 0 if is_last else share, pattern, chance.sample(["403", "404", "503", "cut", "damage"], 2))
        flags = chance.choice([[], ["--compare", "bytes"]]) + ["--delete"] * (is_last or chance.random() < 0.8)
        report = servers.Import(work, proxy.account, target, "--bucket", bucket, *flags).finish()
        after, context = contents(new, bucket), f"seed {seed} ({kind}), run {number} {flags}: {report}"
        exits[f"{report['exit']} {'without' if is_last else 'with'} faults"] += 1
        assert report["exit"] in (0, 1, 3, 4, 5), context
        assert not (lost := losses(source, before, after)), f"lost {lost} in {context}"
        assert all(source[each].get("body") == after[each].get("body") for each in source.keys() & after.keys()), context
        if report["exit"] == 0:
            differences = compare.unequal(bucket, source, after)
            differences += compare.unequal(bucket, compare.settings(old, bucket), compare.settings(new, bucket))
            assert not differences, f"{differences} in {context}"
        # A listing has no checksum. If damage leaves it well-formed, a copy may keep a wrong date, which every run reports.
        elif is_last and proxy.injected["damaged document"] == damaged_documents:
            assert "locked" in report["counts"], f"a run without faults is incomplete in {context}"
        if hides:
            old.ok("DELETE", bucket, "bravo")
        before = after


def faults(work):
    first, _, last = os.environ.get("IMPORT_SEEDS", "200").rpartition("-")
    seeds, exits = range(int(first or 1), int(last) + 1), collections.Counter()
    with servers.minio(work, work / "minio") as source, servers.entangle(work) as target:
        proxy = Proxy(source)
        for seed in seeds:
            run_seed(work, proxy, target, seed, exits)
        proxy.shutdown()
    print(f"{len(seeds)} seeds; exit codes {dict(sorted(exits.items()))}; faults {dict(proxy.injected)}")
