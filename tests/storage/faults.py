"""Storage faults against the real binary, on Linux: PYTHONPATH=tests python3 tests/storage/faults.py path/to/entangle CASE...

power_cut   200 times: kill -9, lose random unsynced pages of the state, restart and read every acknowledged write.
memory      1,000 clients upload, download and stall at --memory 512MiB; the resident size stays under 600 MiB.
space       The space of deleted small objects returns within five minutes without further writes.
full_disk   A disk that small objects filled takes writes again after they are deleted. Run it under `unshare -rm`.
full_member The writes of others fill one member, which stays up, restarts and catches up. Run it under `unshare -rm`.
inodes      A disk and then the data directory run out of inodes, and get more. Run it under `unshare -rm`.
volumes     Volumes as Kubernetes mounts them, for a user other than root. Run it as root.
"""

import asyncio
import collections
import contextlib
import json
import os
import random
import resource
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness import nodes, processes
from harness.polling import until
from harness.signing import Connection

PAGE = 4096
SMALL = 100 << 10


class Node:
    """A running node, and one connection to it."""

    def __init__(self, server):
        self.pid, self.account, self.connection = server.process.pid, server.account, Connection(server.account, 90)

    def send(self, method, path, body=b""):
        return self.connection.call(method, path, body)[:2]


@contextlib.contextmanager
def running(binary, data, *flags, **popen):
    """The log is in a directory of its own, because the tests fill the disk of the data."""
    with processes.workspace() as logs, nodes.Program(logs, binary).node(data, "--log", "error", *flags, cwd=data.parent, **popen) as server:
        yield Node(server)


def batch_ends(log):
    """The sequence number and the end offset of each batch in the state's write-ahead log."""
    at = 0
    while log.seek(at) == at and (start := log.read(13))[:1] == b"\x01" and len(start) == 13:
        count, seqno = struct.unpack("<xIQ", start)
        for _ in range(count):
            if len(header := log.read(21)) < 21:
                return
            log.seek(sum(struct.unpack("<11xH4xI", header)), os.SEEK_CUR)
        at = log.tell() + 13
        yield seqno, at


def lose_pages(state, durable_len):
    """Zeroes some of what was written since the last sync. Returns whether there was any."""
    record = (state / "synced").read_bytes() if (state / "synced").exists() else b""
    with open(state / "0.jnl", "r+b") as log:
        ends = list(batch_ends(log))
        first = max([durable_len] + [end for seqno, end in ends if seqno <= int.from_bytes(record[:8], "big")])
        pages = range(first // PAGE, -(-ends[-1][1] // PAGE)) if ends[-1][1] > first else []
        for page in random.sample(pages, min(len(pages), random.randint(1, 4))):
            log.seek(max(page * PAGE, first))
            log.write(bytes((page + 1) * PAGE - log.tell()))
    return bool(pages)


def power_cut(binary, root):
    cuts = 0
    while cuts < int(os.environ.get("POWER_CUTS", "200")):
        # A new store now and then stays below the size at which the state flushes, which syncs without a record.
        data, written = Path(tempfile.mkdtemp(dir=root)) / "data", {}
        with running(binary, data) as node:
            assert node.send("PUT", "/box")[0] == 200
        for _ in range(10):
            with running(binary, data) as node:
                durable_len = (data / "state/0.jnl").stat().st_size
                for _ in range(random.randint(3, 6)):
                    path, body = f"/box/{random.randrange(8)}", os.urandom(random.choice([100, 9000, 30000]))
                    assert node.send("PUT", path, body)[0] == 200
                    last, written[path] = path, body
                assert node.send("GET", last) == (200, written[last])
                assert all(node.send("GET", path) == (200, body) for path, body in written.items())
            cuts += lose_pages(data / "state", durable_len)
            with running(binary, data) as node:
                assert all(node.send("GET", path) == (200, body) for path, body in written.items())
        shutil.rmtree(data.parent)
    return f"{cuts} power cuts, no acknowledged write lost"


async def crowd(node, seconds):
    outcomes, payload = collections.Counter(), bytes(9 << 20)

    async def request(method, path, length, stalls):
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, ("127.0.0.1", node.account.port))
        reader, writer = await asyncio.open_connection(sock=connection)
        try:
            headers = {**node.account.sign(method, path), "content-length": length, "connection": "close"}
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            writer.write(f"{method} {path} HTTP/1.1\r\n{head}\r\n".encode())
            for at in range(0, length - stalls, 1 << 18):
                writer.write(payload[at : min(at + (1 << 18), length - stalls)])
                await writer.drain()
            if stalls:
                await asyncio.sleep(seconds)
            outcomes[(await reader.readline())[9:12].decode() or "closed"] += 1
            while await reader.read(1 << 18):
                pass
        finally:
            writer.transport.abort()

    async def client(number):
        name, length = [("large", 9 << 20), ("medium", 3 << 20), ("small", SMALL)][number % 3]
        while True:
            await asyncio.sleep(random.uniform(0, 5))
            try:
                if number % 2:
                    await request("GET", f"/box/{name}", 0, number % 5 < 3)
                else:
                    await request("PUT", f"/box/{number}", length, number % 5 < 3)
            except OSError:
                outcomes["closed"] += 1

    _, running = await asyncio.wait([asyncio.create_task(client(number)) for number in range(1000)], timeout=seconds)
    assert len(running) == 1000
    return outcomes


def memory(binary, root):
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    objects = {"/box/large": os.urandom(24 << 20), "/box/medium": os.urandom(4 << 20), "/box/small": os.urandom(SMALL)}
    with running(binary, root / "data", "--memory", "512MiB") as node:
        assert node.send("PUT", "/box")[0] == 200
        assert all(node.send("PUT", path, body)[0] == 200 for path, body in objects.items())
        node.connection.close()
        outcomes = asyncio.run(crowd(node, int(os.environ.get("MEMORY_SECONDS", "90"))))
        assert outcomes["200"] > 0 and set(outcomes) <= {"200", "400", "503", "closed"}, outcomes
        for path, body in objects.items():
            until("the node recovers", lambda path=path: node.send("GET", path)[0] == 200, 120, pause_s=1)
            assert node.send("PUT", path, body)[0] == 200 and node.send("GET", path) == (200, body)
        peak_mib = int(processes.resident_mib(node.pid, peak=True))
        assert peak_mib < 600, f"{peak_mib} MiB resident"
        return f"peak {peak_mib} MiB resident; responses {dict(outcomes)}"


def used_mib(directory):
    return int(subprocess.run(["du", "-sm", directory], capture_output=True, check=False).stdout.split()[0])


def space(binary, root):
    with running(binary, root / "data") as node:
        assert node.send("PUT", "/box")[0] == 200
        assert all(node.send("PUT", f"/box/{number}", os.urandom(SMALL))[0] == 200 for number in range(3000))
        before = used_mib(root / "data")
        assert all(node.send("DELETE", f"/box/{number}")[0] == 204 for number in range(3000))
        deleted = time.monotonic()
        # Two journal segments and the state's write-ahead log stay.
        until("the space returns", lambda: used_mib(root / "data") < 220, 300, pause_s=1)
        return f"{before} MiB before, {used_mib(root / 'data')} MiB {time.monotonic() - deleted:.0f} s after the last delete"


def full_disk(binary, root):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=900m", "tmpfs", root], check=True)
    try:
        with running(binary, root / "data") as node:
            assert node.send("PUT", "/box")[0] == 200
            count = 0
            while (response := node.send("PUT", f"/box/{count}", os.urandom(SMALL)))[0] == 200:
                count += 1
            assert b"disk is full" in response[1], response
            assert all(node.send("DELETE", f"/box/{number}")[0] == 204 for number in range(count))
            for path in (f"/box/new-{number}" for number in range(count // 2)):
                until("the disk has space", lambda path=path: node.send("PUT", path, os.urandom(SMALL))[0] == 200, 120, pause_s=1)
            return f"{count} objects filled the disk; {count // 2} were written after their deletion"
    finally:
        subprocess.run(["umount", root], check=True)


def full_member(binary, root):
    disk = root / "small"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=420m", "tmpfs", disk], check=True)
    try:
        with contextlib.closing(nodes.Cluster(root, binary)) as cluster:
            for name in ["first", "second", "small"]:
                cluster.add_member(name)
            cluster.retry("bucket", "create", "box")
            body = os.urandom(SMALL)
            for path in (f"/box/{number}" for number in range(1600)):
                until("a write succeeds", lambda path=path: cluster.request("first", "PUT", path, body)[0] == 200)
            until("health names the member", lambda: "small is not ready, and its data disk" in cluster.run("status", check=False))
            free_mib = shutil.disk_usage(disk).free >> 20
            cluster.stop("small")
            with contextlib.suppress(OSError):
                (disk / "filler").write_bytes(bytes((free_mib + 100) << 20))
            cluster.serve("small")
            until("the member says why it refuses", lambda: b"MiB free" in cluster.request("small", "GET", "/box/0")[1])
            subprocess.run(["mount", "-o", "remount,size=2g", "tmpfs", disk], check=True)
            until("the member catches up", lambda: cluster.request("small", "GET", "/box/1599")[1] == body, 300, pause_s=1)
            return f"the member kept {free_mib} MiB free, started with none, and caught up on a larger disk"
    finally:
        subprocess.run(["umount", disk], check=True)


def inodes(binary, root):
    data, disk, body = root / "data", root / "disk", os.urandom(2 * SMALL)

    def mount(path, options):
        path.mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)

    def state(node):
        return json.loads(node.send("GET", "/_entangle/v1/disks")[1])["disks"][0]["state"]

    mount(data, "size=900m,mode=700,nr_inodes=1000")
    mount(disk, "size=900m,nr_inodes=270")
    try:
        with running(binary, data, "--disk", disk) as node:
            assert node.send("PUT", "/box")[0] == 200
            assert {node.send("PUT", f"/box/{number}", body)[0] for number in range(20)} == {200, 503}
            assert state(node) == "full"
            mount(disk, "remount,nr_inodes=1000")
            until("the disk is online", lambda: state(node) == "online", 120, pause_s=1)
            for number in range(os.statvfs(data).f_favail - 100):
                (data / f"other-{number}").touch()
            until("writes are refused", lambda: b"disk is full" in node.send("PUT", "/box/small", b"1")[1], 60, pause_s=1)
            assert node.send("GET", "/box/0") == (200, body) and node.send("DELETE", "/box/0")[0] == 204
            mount(data, "remount,nr_inodes=2000")
            until("writes resume", lambda: node.send("PUT", "/box/small", b"1")[0] == 200, 60, pause_s=1)
            assert node.send("PUT", "/box/0", body)[0] == 200
            return "writes were refused without inodes, and resumed"
    finally:
        subprocess.run(["umount", data, disk], check=True)


def volumes(binary, root):
    group = 2000
    user = {"user": 1000, "group": 1000, "extra_groups": [group]}
    root.chmod(0o755)
    binary = shutil.copy(binary, root)
    for name in ["alone", "data", "keys"]:
        (root / name / "lost+found").mkdir(0o700, parents=True)
        os.chown(root / name, 0, group)
        (root / name).chmod(0o2775)
    for data, flags in [(root / "alone", []), (root / "data", ["--keys", root / "keys"])]:
        with running(binary, data, *flags, **user) as node:
            assert node.send("PUT", "/box")[0] == 200 and node.send("PUT", "/box/key", b"value")[0] == 200
        subprocess.run(["chmod", "-R", "g+rwX", root / "alone", root / "data", root / "keys"], check=True)
        with running(binary, data, *flags, **user) as node:
            assert node.send("GET", "/box/key") == (200, b"value")
    (root / "alone/state/keyspaces/1").chmod(0)
    command = nodes.serve_command(binary, root / "alone", "--s3", "127.0.0.1:0", "--admin", "off")
    error = subprocess.run(command, env=processes.environment(nodes.credentials()), capture_output=True, text=True, check=False, timeout=60, **user).stderr
    assert "Permission denied" in error and "restore" not in error.lower(), error
    return "all layouts start, and a missing permission is named"


if __name__ == "__main__":
    cases = {case.__name__: case for case in [power_cut, memory, space, full_disk, full_member, inodes, volumes]}
    for name in sys.argv[2:]:
        with tempfile.TemporaryDirectory() as directory:
            print(f"{name}: {cases[name](os.path.abspath(sys.argv[1]), Path(directory))}", flush=True)
