"""The archive, bit rot and restores against the real binary: PYTHONPATH=tests python3 tests/storage/long_life.py path/to/entangle CASE...

archive   Receipts, proofs, joins, erasure and backups work across the archive, and a changed segment is repaired.
          VERIFIERS names older binaries, separated by spaces, that must accept the receipts too.
flips     100 random bits (FLIPS) flip in one member's state and ledger, one at a time. A supervisor restarts it, and no response is wrong.
single    A single node names its damage, backs up the rest, and repairs itself from an earlier backup.
garbage   The space of a deleted object returns at once, but not during a download at another member.
restore   A coded backup of twice any node's disk is restored onto five members, of which one is killed. Run it under `unshare -rm`.
"""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import threading
import time

from harness import nodes, polling
from harness.polling import eventually, until
from harness.signing import Account, Connection

SEGMENT = 512
FAST = ["--ledger-segment", str(SEGMENT), "--repair-interval", "2s", "--repair-grace", "2s", "--disk-cache", "0"]
MIB = 1 << 20
REPOSITORY = ["repository", "--key-file", "backup.key"]


def start(cluster, count, *flags):
    (cluster.directory / "backup.key").write_text(os.urandom(32).hex())
    for number in range(count):
        cluster.add_member(f"n{number}", *FAST, *flags)
    put(cluster, "/box", b"")


def put(cluster, path, body):
    eventually(f"{path} is written", lambda: cluster.request(cluster.first, "PUT", path, body).status == 200)
    return {path: body}


def fill(cluster, prefix, count, size):
    return {path: body for number in range(count) for path, body in put(cluster, f"/box/{prefix}{number}", os.urandom(size)).items()}


def connect(cluster, name):
    return Connection(Account(cluster.ports[name], *cluster.keys), polling.TIMEOUT_S)


def health(cluster, name):
    return json.loads(cluster.request(name, "GET", "/_entangle/v1/status").body)["health"]


def archive_all(cluster):
    """Writes until the entries so far are in the archive, and in no member's files."""
    size = cluster.json("ledger", "checkpoint")["size"]
    cluster.run("bench", "--requests", 1100, "--size", "100B")

    def floor(name):
        status = json.loads(cluster.request(name, "GET", "/_entangle/v1/status").body)
        return status["ledger"]["size"] - status["health"]["archive"]["local_entries"]

    until("the members drop archived entries", lambda: all(floor(name) > size for name in cluster.processes))


def reads_all(cluster, name, objects):
    for path, body in objects.items():
        reply = cluster.request(name, "GET", path)
        assert (reply.status, reply.body == body) == (200, True), (name, path, reply.status, reply.body[:300])


def flip(path, offset, bit=0):
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1 << bit]), offset)


def files(directory):
    return [path for path in directory.rglob("*") if path.is_file()]


def holders(directory, needle):
    def has(path):
        try:
            return needle in path.read_bytes()
        except FileNotFoundError:
            return False

    return [path for path in files(directory) if has(path)]


def exit_code(cluster, *arguments):
    try:
        return 0, cluster.run(*arguments)
    except nodes.CommandError as error:
        return error.returncode, error.stdout + error.stderr


def archive(cluster):
    start(cluster, 3)
    objects = put(cluster, "/box/first", b"the first write")
    put(cluster, "/box/Qz7-private-Xw", b"to be erased")
    cluster.retry("receipt", "get", "s3://box/first", "--out", "old.receipt")
    (cluster.directory / "old.policy").write_text(cluster.run("ledger", "policy"))
    archive_all(cluster)
    cluster.add_member("n3", *FAST)
    cluster.wait_ready("n3")
    assert (cluster.directory / "n3/ledger/entries").stat().st_size < 128 * 1100, "a new member does not replay the archive"

    segments = [path for name in cluster.processes for path in files(cluster.directory / name / "vault") if len(path.name) > 100]
    changed = min(segments, key=lambda path: path.name)
    whole = changed.read_bytes()
    flip(changed, 40)
    scrub = cluster.json("scrub")
    assert scrub["damaged"] >= 1, scrub
    until("the segment is repaired", lambda: not changed.exists() or changed.read_bytes() == whole)

    verifiers = [cluster.binary, *os.environ.get("VERIFIERS", "").split()]
    for verifier in verifiers:
        nodes.Program(cluster.directory, verifier).run("receipt", "verify", "old.receipt", "--policy", "old.policy")
    policy = cluster.directory / "first.policy"
    for name in cluster.processes:
        at = ["--endpoint", cluster.url(name)]
        cluster.retry("receipt", "get", "s3://box/first", "--out", "new.receipt", *at)
        policy.write_text(cluster.run("ledger", "policy", *at))
        for verifier in verifiers:
            nodes.Program(cluster.directory, verifier).run("receipt", "verify", "new.receipt", "--policy", policy)
        cluster.run("ledger", "verify", *at)
        assert "first" in cluster.run("ledger", "log", *at)
        with contextlib.closing(connect(cluster, name)) as connection:
            events = connection.stream("GET", "/_entangle/v1/watch?after=beginning&bucket=box")
            assert b'"key":"first"' in next(line for line in events if line.startswith(b"data:"))
    cluster.run("receipt", "upgrade", "old.receipt", "--policy", policy)

    assert "Qz7-private-Xw" in cluster.run("ledger", "log")
    cluster.run("erase", "s3://box/Qz7-private-Xw")
    assert "Qz7-private-Xw" not in cluster.run("ledger", "log")
    assert not [path for name in cluster.processes for path in holders(cluster.directory / name, b"Qz7-private-Xw")]

    assert cluster.json("ledger", "retention", "--keep", "400d")["retention_seconds"] == 400 * 86400
    cluster.run("backup", "--to", *REPOSITORY, "--verify")
    for name in list(cluster.processes):
        cluster.stop(name)
        cluster.run("ledger", "verify", "--data", name)
    cluster.run("cluster", "rescue", "--from", "n0", *(f"--also=n{number}" for number in [1, 2, 3]), "--data", "rescued", "--mesh", cluster.mesh("rescued"))
    cluster.run("restore", "--from", *REPOSITORY, "--data", "restored", "--name", "restored", "--mesh", cluster.mesh("restored"))
    for name in ["rescued", "restored"]:
        cluster.serve(name, *FAST)
        cluster.wait_ready(name)
        reads_all(cluster, name, objects)
        cluster.retry("receipt", "get", "s3://box/first", "--out", "new.receipt")
        cluster.run("ledger", "verify")
        cluster.stop(name)
    return f"receipts verify with {len(verifiers)} builds, and a changed segment was repaired"


def flips(cluster):
    dice = random.Random(os.environ.get("SEED") or time.time())
    start(cluster, 3)
    objects = fill(cluster, "small", 60, 200) | fill(cluster, "medium", 40, 60_000)
    archive_all(cluster)
    victim, restarts, count = cluster.directory / "n2", 0, int(os.environ.get("FLIPS", "100"))

    def supervise():
        nonlocal restarts
        if cluster.processes["n2"].poll() is not None:
            restarts += 1
            cluster.serve("n2", *FAST)

    def is_right(path, body):
        """An error while the member is down is allowed; other bytes, or a missing object, are not."""
        supervise()
        reply = cluster.request("n2", "GET", path)
        assert reply.status >= 500 or (reply.status, reply.body) == (200, body), (path, reply.status, reply.body[:300])
        return reply.status == 200

    def is_clean():
        supervise()
        scrub = cluster.json("scrub")
        return scrub["metadata"]["members"] == 3 and scrub["metadata"]["damaged"] == 0

    for number in range(count):
        objects |= fill(cluster, f"round{number % 10}-", 3, dice.choice([200, 6000]))
        is_stopped = dice.random() < 0.5
        if is_stopped:
            cluster.stop("n2") if dice.random() < 0.7 else cluster.kill("n2")
        # A damaged state.current needs an operator; the case `single` covers it.
        part = [path for directory in victim.glob(dice.choice(["state*", "ledger"])) if directory.is_dir() for path in files(directory)]
        try:
            path = dice.choice([path for path in part if path.read_bytes()[:1 << 16].strip(b"\0")])
            # The zeros at the end of a write-ahead log hold nothing.
            offset, bit = dice.randrange(len(path.read_bytes().rstrip(b"\0"))), dice.randrange(8)
            print(f"{number}: {path.relative_to(victim)} at {offset}, bit {bit}{', while stopped' * is_stopped}", flush=True)
            flip(path, offset, bit)
        except FileNotFoundError:
            print(f"{number}: the member has just removed a file", flush=True)
        if is_stopped:
            cluster.serve("n2", *FAST)
        for path, body in objects.items():
            eventually(f"{path} is served", lambda path=path, body=body: is_right(path, body), 60)
        eventually("the member is repaired", is_clean, 60)
        cluster.retry("ledger", "verify", "--endpoint", cluster.url("n2"))
    cluster.stop("n2")
    cluster.serve("n2", *FAST)
    cluster.wait_ready("n2")
    cluster.stop("n2")
    cluster.run("ledger", "verify", "--data", "n2")
    return f"{count} flipped bits, no wrong response, {restarts} restarts by the supervisor"


def single(cluster):
    (cluster.directory / "backup.key").write_text(os.urandom(32).hex())

    def serve():
        cluster.serve("n0", *FAST, single=True)
        cluster.wait_ready("n0")

    serve()
    put(cluster, "/box", b"")
    archive_all(cluster)
    objects = fill(cluster, "medium", 400, 100_000) | fill(cluster, "large", 1, 5 * MIB)
    # The node would repair the named entry from the archive if its segment filled up.
    while cluster.json("ledger", "checkpoint")["size"] % SEGMENT > SEGMENT // 2:
        fill(cluster, "padding", 50, 1)
    objects |= put(cluster, "/box/Qz7-named-Xw", b"x")
    cluster.run("backup", "--to", *REPOSITORY)
    cluster.stop("n0")
    cluster.run("backup", "--data", "n0", "--to", "file.backup")
    cluster.run("restore", "--from", "file.backup", "--data", "from-file", "--keys", "n0-keys")
    serve()
    data = cluster.directory / "n0"
    for needle, directory in [(objects["/box/medium3"][5000:5032], "state*/packs"), (objects["/box/large0"][:32], "vault"), (b"Qz7-named-Xw", "ledger")]:
        found = [path for place in data.glob(directory) for path in holders(place, needle)]
        assert found, directory
        for path in found:
            flip(path, path.read_bytes().index(needle))
    code, text = exit_code(cluster, "scrub")
    assert code == 3 and all(name in text for name in ["s3://box/medium3 ", "s3://box/large0 ", "ledger entry"]), text
    # The repository has the small object already, so only a backup that reads all of them meets the damage.
    code, text = exit_code(cluster, "backup", "--to", *REPOSITORY)
    assert code == 3 and "ledger entry" in text and "box/medium3 " not in text, text
    code, text = exit_code(cluster, "backup", "--to", *REPOSITORY, "--verify")
    assert code == 3 and "box/medium3 " in text, text
    code, text = exit_code(cluster, "restore", "--from", *REPOSITORY, "--data", "partial")
    assert code == 3 and "box/medium3 " in text, text
    exit_code(cluster, "restore", "--from", *REPOSITORY, "--data", "partial", "--without-bodies")
    assert (cluster.directory / "partial/format").exists()
    code, text = exit_code(cluster, "scrub", "--from", *REPOSITORY)
    assert code == 0 and "Took 3 copies" in text, text
    reads_all(cluster, "n0", objects)
    cluster.run("backup", "--to", *REPOSITORY)
    cluster.stop("n0")
    cluster.run("ledger", "verify", "--data", "n0")
    (data / "state.current").write_text("77\n")
    code, text = exit_code(cluster, *nodes.serve_command(sys.argv[1], "n0", "--s3", "127.0.0.1:0", "--admin", "off")[1:])
    advice = re.search(r"write (\d+) into that file", text)
    assert code != 0 and advice, text
    (data / "state.current").write_text(advice[1])
    serve()
    reads_all(cluster, "n0", objects)
    return "three kinds of damage were named, and repaired from a backup"


def garbage(cluster):
    start(cluster, 3)
    body = os.urandom(64 * MIB)
    put(cluster, "/box/read", body)
    fill(cluster, "unread", 1, MIB)

    # The sizes of all copies in MiB. Hedges can add some, which repair removes again.
    def stored():
        return [path.stat().st_size // MIB for name in cluster.processes for path in files(cluster.directory / name / "vault")]

    until("both objects have two copies", lambda: stored().count(1) >= 2 and sum(stored()) >= 2 * 65, ignoring=(OSError,))
    reader = min(cluster.processes, key=lambda name: len(files(cluster.directory / name / "vault")))
    with contextlib.closing(connect(cluster, reader)) as connection:
        download = connection.stream("GET", "/box/read")
        begin = download.read(MIB)
        for path in ["/box/read", "/box/unread0"]:
            assert cluster.request("n0", "DELETE", path).status == 204
        until("only the body that is being read stays", lambda: 1 not in stored(), ignoring=(OSError,))
        until("the bytes that wait are shown", lambda: sum(health(cluster, name)["garbage_bytes"] for name in cluster.processes) >= 2 * len(body))
        assert begin + download.read() == body
    began = time.monotonic()
    until("the space returns", lambda: sum(stored()) == 0, ignoring=(OSError,))
    return f"a download outlived the deletion of its object, whose space returned {time.monotonic() - began:.0f} s later"


def restore(cluster):
    start(cluster, 5)
    cluster.run("bucket", "placement", "s3://box", "--members", "--code", "3+2")
    objects = fill(cluster, "large", 100, 4 * MIB) | fill(cluster, "small", 20, 1000)
    archive_all(cluster)
    cluster.run("backup", "--to", *REPOSITORY)
    cluster.close()
    names, total = [f"r{number}" for number in range(5)], sum(map(len, objects.values()))
    flags = {name: [*FAST, "--disk", f"{name}-disk", "--disk-reserve", "4MiB"] for name in names}
    disks = [cluster.directory / f"{name}-disk" for name in names]
    for disk in disks:
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={total // 2}", "tmpfs", disk], check=True)
    try:
        command = ["restore", "--from", *REPOSITORY, "--data", "r0", "--disk", "r0-disk", "--name", "r0", "--mesh", cluster.mesh("r0")]
        code, text = exit_code(cluster, *command)
        assert code == 1 and "--members" in text and not any(len(path.name) > 100 for path in files(disks[0])), text
        downloaded = cluster.json(*command, "--members", 5)["report"]["downloaded_bytes"]
        cluster.serve("r0", *flags["r0"])
        cluster.wait_ready("r0")
        reads_all(cluster, "r0", {"/box/large7": objects["/box/large7"]})
        downloaded += health(cluster, "r0")["counters"]["restored_bytes"]
        assert downloaded < total / 10, downloaded
        assert "waiting for 4 more members" in cluster.run("status")
        objects |= put(cluster, "/box/large8", b"written meanwhile")
        for name in names[1:4]:
            cluster.add_member(name, *flags[name])
        last = threading.Thread(target=cluster.add_member, args=(names[4], *flags[names[4]]))
        last.start()
        until("r3 fetches", lambda: sum(path.stat().st_size for path in files(disks[3]) if "#" not in path.name) > 5 * MIB, pause_s=0.02, ignoring=(OSError,))
        cluster.kill("r3")
        last.join()
        assert health(cluster, "r0")["restore"], "the member was killed during the restore"
        reads_all(cluster, "r1", objects)
        cluster.serve("r3", *flags["r3"])
        until("the restore is complete", lambda: not any(health(cluster, name)["restore"] for name in names), 4 * polling.TIMEOUT_S, 1, (OSError, ValueError))
        (cluster.directory / "repository").rename(cluster.directory / "gone")
        assert cluster.json("scrub")["under_replicated"] == 0
        cluster.run("ledger", "verify")
        cluster.kill("r0", "r4")
        eventually("two members can be lost", lambda: cluster.request("r2", "GET", "/box/large7").status == 200)
        reads_all(cluster, "r2", objects)
    finally:
        cluster.close()
        subprocess.run(["umount", *disks], check=True)
    return f"{total // MIB} MiB on disks of {total // 2 // MIB} MiB; the first GET succeeded after {downloaded / total:.1%}"


if __name__ == "__main__":
    cases = {case.__name__: case for case in [archive, flips, single, garbage, restore]}
    for case_name in sys.argv[2:]:
        with nodes.temporary_cluster(sys.argv[1]) as made:
            print(f"{case_name}: {cases[case_name](made)}", flush=True)
