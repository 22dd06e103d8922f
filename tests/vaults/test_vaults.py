#!/usr/bin/env python3
"""Kills, corrupts, empties, throttles and hangs real vault servers beside a running cluster. `run.sh` starts it through `cluster --beside`."""

import base64
import contextlib
import email.utils
import functools
import hmac
import http.client
import json
import math
import os
import random
import re
import socket
import subprocess
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import peers, polling, processes
from harness.ports import free_port
from harness.signing import Account, Connection

ROOT = Path(os.environ["CLUSTER_FOLDER"])
NODES = [urllib.parse.urlsplit(url).port for url in os.environ["CLUSTER_ENDPOINTS"].split()]
ADMIN = (os.environ["ENTANGLE_ACCESS_KEY"], os.environ["ENTANGLE_SECRET_KEY"])
KEY = ("vault-test-key", "vault-test-secret-0001")
OBJECTS = int(os.environ.get("VAULT_OBJECTS", "12"))
STEPS = os.environ.get("VAULT_STEPS", "faults links google backups").split()
until = functools.partial(polling.eventually, seconds=180, pause_s=0.5)


def s3(port, key, method, path, body=b"", query="", extra=None):
    return Connection(Account(port, *key)).stream(method, f"{path}?{query}" if query else path, body, extra)


def azure(port, method, path, body=b"", query=""):
    headers = {"x-ms-blob-type": "BlockBlob", "x-ms-date": email.utils.formatdate(usegmt=True)}
    headers["x-ms-version"] = "2021-08-06"
    fields = [method, "", "", str(len(body) or ""), *[""] * 8, *(f"{name}:{value}" for name, value in headers.items())]
    fields += [f"/test/test{path}", *(pair.replace("=", ":") for pair in query.split("&") if pair)]
    signature = base64.b64encode(hmac.digest(KEY[1].encode(), "\n".join(fields).encode(), "sha256")).decode()
    headers["authorization"] = f"SharedKey test:{signature}"
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=300)
    connection.request(method, f"/test{path}?{query}" if query else f"/test{path}", body, headers)
    return connection.getresponse()


class Server:
    def __init__(self, name):
        self.name, self.port, self.process = name, free_port(), None
        data = ROOT / f"server-{name}"
        data.mkdir()
        secret = base64.b64encode(KEY[1].encode()).decode()
        self.url, self.endpoint = "s3://vault/entangle", f"http://127.0.0.1:{self.port}"
        self.credentials = f"AWS_ACCESS_KEY_ID={KEY[0]}\nAWS_SECRET_ACCESS_KEY={KEY[1]}\n"
        if name == "minio":
            self.peer = peers.minio(Account(self.port, *KEY), [data], ROOT / "minio-certs")
        elif name == "seaweed":
            self.peer = peers.seaweedfs(Account(self.port, *KEY), data, volume_mb=1024)
        else:
            command = ["azurite-blob", "--blobHost", "127.0.0.1", "--blobPort", self.port, "--location", data]
            self.peer = peers.Peer([*command, "--disableTelemetry", "--skipApiVersionCheck", "--silent"], {"AZURITE_ACCOUNTS": f"test:{secret}"})
            self.url, self.endpoint = "az://vault/entangle", f"{self.endpoint}/test"
            self.credentials = f"AZURE_STORAGE_ACCOUNT_NAME=test\nAZURE_STORAGE_ACCOUNT_KEY={secret}\n"

    def start(self):
        self.process = processes.spawn(ROOT / f"server-{self.name}.log", *self.peer)

    def wait(self):
        query = "restype=container" if self.name == "azurite" else ""
        until(f"{self.name} has a bucket", lambda: self.ask("PUT", "/vault", query=query).status in (200, 201, 409))
        until(f"{self.name} stores", lambda: self.ask("PUT", "/vault/ready", b"x").status in (200, 201))

    def kill(self):
        if self.process:
            processes.kill(self.process)

    def ask(self, method, path, body=b"", query=""):
        if self.name == "azurite":
            return azure(self.port, method, path, body, query)
        return s3(self.port, KEY, method, path, body, query)

    def pieces(self):
        query = "comp=list&restype=container" if self.name == "azurite" else "list-type=2"
        listing = self.ask("GET", "/vault", query=query).read().decode()
        return [f"/vault/{name}" for name in re.findall(r"<(?:Key|Name)>([^<]+\.v1)<", listing)]

    def corrupt(self):
        for path in self.pieces():
            body = bytearray(self.ask("GET", path).read())
            body[len(body) // 2] ^= 1
            assert self.ask("PUT", path, bytes(body)).status in (200, 201)

    def empty(self):
        for path in self.pieces():
            assert self.ask("DELETE", path).status in (200, 202, 204)


class Relay:
    """Passes TCP connections to a server. It can hang, and the uploads of all relays can share one narrow link."""

    rate, free_at, lock = None, 0.0, threading.Lock()

    def __init__(self, server):
        self.target, self.uploaded, self.passes = server.port, 0, threading.Event()
        self.passes.set()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.target))
            for ends in [(near, far, True), (far, near, False)]:
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, sink, is_upload):
        with contextlib.suppress(OSError):
            while data := source.recv(8192):
                self.passes.wait()
                if is_upload:
                    with Relay.lock:
                        self.uploaded += len(data)
                        Relay.free_at = max(Relay.free_at, time.monotonic()) + len(data) / (Relay.rate or math.inf)
                        pause = Relay.free_at - time.monotonic()
                    time.sleep(max(pause, 0))
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)


def entangle(*arguments):
    command = ["entangle", "--json", *arguments, "--endpoint", f"http://127.0.0.1:{NODES[0]}"]
    return json.loads(subprocess.run(command, capture_output=True, check=False).stdout)


def must(*arguments):
    for _ in range(10):
        if (result := entangle(*arguments))["ok"]:
            return result
        time.sleep(2)
    raise AssertionError(f"{arguments}: {result}")


def write(written, count, buckets=("copies", "coded")):
    for bucket in buckets:
        for _ in range(count):
            path = f"/{bucket}/{len(written)}"
            body = random.randbytes(5 << 20 if len(written) % 12 == 11 else random.randrange(140_000, 400_000))
            until(f"PUT {path}", lambda path=path, body=body: s3(NODES[1], ADMIN, "PUT", path, body).status == 200)
            written[path] = body


def read(written, port):
    for path, body in written.items():
        until(f"GET {path}", lambda path=path, body=body: s3(port, ADMIN, "GET", path).read() == body, seconds=60)


def whole(scope="s3://"):
    scrub = entangle("scrub", scope)
    assert scrub.get("lost", 0) == 0, scrub
    if scrub.get("problems"):
        print(f"the scrub reports {scrub['problems']}", flush=True)
    return scrub["ok"] and not scrub["problems"] and scrub["under_replicated"] + scrub["moving"] == 0 and scrub


def huge(mebibytes):
    """Uploads and downloads one object, and bounds the peak memory of the members."""
    block, length = random.randbytes(1 << 20), {"content-length": str(mebibytes << 20)}
    assert s3(NODES[0], ADMIN, "PUT", "/coded/huge", (block for _ in range(mebibytes)), extra=length).status == 200
    response = s3(NODES[2], ADMIN, "GET", "/coded/huge")
    assert all(response.read(len(block)) == block for _ in range(mebibytes))
    peaks = [int(processes.resident_mib(int(pid), peak=True)) for pid in os.environ["CLUSTER_PIDS"].split()]
    print(f"{mebibytes} MiB up and down: the members peaked at {peaks} MiB", flush=True)
    assert max(peaks) < 600


def inject_faults(servers, written):
    for server, port in zip(servers, NODES, strict=True):
        for fault in [server.corrupt, server.empty, server.kill]:
            # Fresh objects are in no member's cache, so reading them has to use the other vaults.
            fresh = dict(written)
            write(fresh, 1)
            fault()
            write(fresh, 1)
            read(fresh, port)
            written = fresh
            if fault == server.kill:
                server.start()
                server.wait()
            first = entangle("scrub")
            until("redundancy returns", whole)
            print(f"{server.name}, {fault.__name__}: {first.get('repaired')} pieces written by the scrub", flush=True)
            assert fault != server.corrupt or first["damaged"] + entangle("status")["status"]["health"]["counters"]["damaged_copies"]
    return written


def timed_put(port, path, body):
    began = time.monotonic()
    response = s3(port, ADMIN, "PUT", path, body)
    return response.status, response.read(), time.monotonic() - began


def bad_links(minio, keys):
    """Three vaults in MinIO behind relays: one hangs, one loses everything, and then all share a narrow uplink."""
    relays = {f"relayed-{number}": Relay(minio) for number in range(3)}
    assert minio.ask("PUT", "/relayed").status == 200
    for name, relay in relays.items():
        for directory in keys:
            (directory / "vaults" / f"{name}.env").write_text(minio.credentials)
        must("vault", "add", name, "s3://relayed", "--region", name, "--vault-endpoint", relay.endpoint)
    s3(NODES[0], ADMIN, "PUT", "/relayed")
    must("bucket", "placement", "s3://relayed", "--vaults", ",".join(relays), "--code=2+1")
    body = random.randbytes(4 << 20)

    def vault(name):
        return next(vault for vault in entangle("vault", "list")["health"]["vaults"] if vault["name"] == name)

    healthy = max(timed_put(NODES[0], f"/relayed/{number}", body)[2] for number in range(3))
    relays["relayed-1"].passes.clear()
    hung = [timed_put(port, f"/relayed/hung-{port}", body) for port in NODES]
    relays["relayed-1"].passes.set()
    slowest = max(took for _, _, took in hung)
    print(f"a PUT of 4 MiB takes {healthy:.2f} s, and {slowest:.2f} s when a vault has just hung", flush=True)
    assert all(status == 200 for status, _, _ in hung) and slowest < healthy + 3, hung
    until("redundancy returns", lambda: whole("s3://relayed"))

    for key in re.findall(r"<Key>([^<]+/relayed-2/[^<]+)<", minio.ask("GET", "/relayed").read().decode()):
        assert minio.ask("DELETE", f"/relayed/{key}").status == 204
    assert entangle("scrub", "s3://relayed")["under_replicated"] == 6 and vault("relayed-2")["unrecognised"]
    must("vault", "adopt", "relayed-2")
    until("the adopted vault is full again", lambda: whole("s3://relayed"))

    Relay.rate, before = 250_000, sum(relay.uploaded for relay in relays.values())
    status, _, took = timed_put(NODES[0], "/relayed/slow", body)
    ratio = (sum(relay.uploaded for relay in relays.values()) - before) / len(body)
    print(f"over 2 Mbit/s it takes {took:.0f} s, and sends {ratio:.2f} times its size", flush=True)
    assert status == 200 and took > 20 and ratio < 1.75
    with ThreadPoolExecutor(10) as pool:
        burst = list(pool.map(lambda number: timed_put(NODES[0], f"/relayed/burst-{number}", body), range(10)))
    stored, refused = sum(status == 200 for status, _, _ in burst), sum(b"SlowDown" in text for _, text, _ in burst)
    print(f"of ten at once, {stored} are stored and {refused} get SlowDown", flush=True)
    assert stored and refused and stored + refused == 10, burst
    Relay.rate = None
    read({"/relayed/slow": body}, NODES[2])


def google_stand_in(minio, keys, written):
    """The GCS client against a MinIO bucket that is open to anyone. Google's authentication stays untested."""
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::google*"}
    assert minio.ask("PUT", "/google").status == 200
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    assert minio.ask("PUT", "/google", policy, "policy=").status in (200, 204)
    credentials = "GOOGLE_SKIP_SIGNATURE=true\nGOOGLE_BEARER_TOKEN=unused\n"
    for directory in keys:
        (directory / "vaults" / "google.env").write_text(credentials)
    must("vault", "add", "google", "gs://google/entangle", "--region", "google", "--vault-endpoint", minio.endpoint)
    s3(NODES[0], ADMIN, "PUT", "/google")
    must("bucket", "placement", "s3://google", "--vaults", "google", "--copies=1", "--force")
    objects = {}
    write(objects, 3, ["google"])
    read(objects, NODES[2])
    assert s3(NODES[0], ADMIN, "GET", "/google/0", extra={"range": "bytes=70000-70009"}).read() == objects["/google/0"][70000:70010]
    assert until("a scrub", lambda: whole("s3://google"))["vault_bytes"]["google"] > sum(map(len, objects.values()))
    must("erase", "s3://google/0", "--no-wait")
    until("the erased piece is gone", lambda: minio.ask("GET", "/google", query="list-type=2").read().count(b".v1<") == 2)
    written |= {path: body for path, body in objects.items() if path != "/google/0"}
    print("the GCS client writes, reads, lists and deletes at its stand-in", flush=True)
    return "gs://google/backups", minio.endpoint, credentials


def back_up(number, url, endpoint, credentials):
    """Two backups under load, of which the second replaces the first, and a restore."""
    (ROOT / "backup.key").write_text(random.randbytes(32).hex())
    (ROOT / "backup.env").write_text(credentials)
    store = ["--key-file", ROOT / "backup.key", "--store-endpoint", endpoint, "--store-credentials", ROOT / "backup.env"]
    first, second = (must("backup", "--to", url, "--keep=1", *store) for _ in range(2))
    assert second["pruned"]["backups"] == [first["report"]["id"]], second
    command = ["entangle", "--json", "restore", "--from", url, "--data", ROOT / f"restored-{number}", *store]
    restored = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)
    assert restored["ok"] and restored["report"]["root"] == second["report"]["root"], restored
    written = [taken["report"]["written_bytes"] for taken in (first, second)]
    print(f"{url}: backups wrote {written} bytes, and {restored['report']['objects']} objects were restored", flush=True)


def main(servers):
    for server in servers:
        server.start()
    keys = [path.parent for path in ROOT.rglob("cluster.key")]
    assert len(keys) == len(NODES), keys
    for server in servers:
        # Every member has explicit credentials before any of them opens the vault.
        for directory in keys:
            (directory / "vaults").mkdir(exist_ok=True)
            (directory / "vaults" / f"{server.name}.env").write_text(server.credentials)
        server.wait()
        must("vault", "add", server.name, server.url, "--region", server.name, "--vault-endpoint", server.endpoint)
    names, written = ",".join(server.name for server in servers), {}
    for bucket, layout in [("copies", "--copies=2"), ("coded", "--code=2+1"), ("cluster", "--code=2+1")]:
        s3(NODES[0], ADMIN, "PUT", f"/{bucket}")
        must("bucket", "placement", f"s3://{bucket}", "--vaults", names, layout)
    write(written, OBJECTS)
    coded = until("a scrub", lambda: whole("s3://coded"))
    ratio = sum(coded["vault_bytes"].values()) / coded["bytes"]
    print(f"2+1 stores {ratio:.3f} times the logical bytes", flush=True)
    assert 1.5 <= ratio <= 1.55
    if "faults" in STEPS:
        written = inject_faults(servers, written)
    if "links" in STEPS:
        bad_links(servers[0], keys)
    stores = [(server.url.replace("entangle", "backups"), server.endpoint, server.credentials) for server in servers]
    if "google" in STEPS:
        stores.append(google_stand_in(servers[0], keys, written))
    for port in NODES:
        read(written, port)
    for number, store in enumerate(stores if "backups" in STEPS else []):
        back_up(number, *store)
    if mebibytes := int(os.environ.get("VAULT_HUGE_MIB", "0")):
        huge(mebibytes)
    # The clients of `cluster` keep reading after the servers have stopped.
    must("bucket", "placement", "s3://cluster", "--members")
    until("the checker's bucket is back on the members", lambda: whole("s3://cluster"))


if __name__ == "__main__":
    SERVERS = [Server(name) for name in ["minio", "seaweed", "azurite"]]
    try:
        main(SERVERS)
    finally:
        for each in SERVERS:
            each.kill()
