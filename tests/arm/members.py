"""An arm64 build opens the data of the last release, and serves beside two x86-64 members. Start it with run.sh."""

import base64
import contextlib
import hashlib
import json
import os
import shlex
import subprocess
import zlib
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

from harness import processes
from harness.nodes import Cluster, default_binary
from harness.polling import eventually
from harness.signing import Reply

RELEASE = max(Path(__file__).parents[1].glob("releases/*.*.*"), key=lambda path: [int(part) for part in path.name.split(".")])
STORED = json.loads((RELEASE / "stored.json").read_text())
MEMBERS = ("n1", "n2", "n3")
# The codes of the two processors in an ELF header.
X86_64, ARM64 = 62, 183
TIMEOUT_S = 600


def main() -> None:
    arm, native = Path(os.environ["ARM_BINARY"]).resolve(), default_binary()
    assert (processor(arm), processor(native)) == (ARM64, X86_64), "ARM_BINARY must be for arm64, and NODE_BINARY for x86-64"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for part, scenario in (("single", single_node), ("cluster", mixed_cluster)):
        with processes.workspace() as directory:
            unpack(part, directory)
            with contextlib.closing(Cluster(directory, native, tuple(STORED["access_key"]))) as cluster:
                scenario(cluster, emulated(arm, directory), native)
            subprocess.run(["umount", STORED["vaults"]], check=True)


def single_node(cluster: Cluster, arm: Path, native: Path) -> None:
    cluster.binary = arm
    cluster.run("receipt", "verify", "object.receipt", "--policy", "trusted.policy")
    cluster.serve("data", single=True)
    read_stored(cluster, "data", "single")
    written = write(cluster, "data", "plain")
    cluster.stop("data")

    cluster.binary = native
    cluster.run("ledger", "verify", "--data", "data")
    cluster.serve("data", single=True)
    read(cluster, "data", written)
    print(f"single node: x86-64 verified the directory, and read the {len(written)} objects that arm64 had added", flush=True)


def mixed_cluster(cluster: Cluster, arm: Path, native: Path) -> None:
    cluster.mesh_ports.update(zip(MEMBERS, STORED["mesh_ports"], strict=True))
    for name in MEMBERS:
        cluster.binary = arm if name == "n3" else native
        cluster.serve(name)
    cluster.binary = native
    read_stored(cluster, "n3", "cluster")
    cluster.retry("cluster", "upgrade")
    call(cluster, "n3", "PUT", "/coded")
    cluster.retry("bucket", "placement", "s3://coded", "--members", "--code", "2+1")
    written: dict[str, bytes] = {}
    with ThreadPoolExecutor() as pool:
        for objects in pool.map(lambda name: write(cluster, name, "plain") | write(cluster, name, "coded"), MEMBERS):
            written |= objects
    for name in MEMBERS:
        read(cluster, name, written)
    eventually("a scrub finds every copy and fragment", lambda: cluster.run("scrub"), TIMEOUT_S)

    # Every quorum now needs the arm64 member, and each processor must decode the other's fragments.
    cluster.kill("n2")
    for name, binary in (("n3", arm), ("n1", native)):
        # A restart empties the cache of chunks.
        cluster.kill(name)
        cluster.binary = binary
        cluster.serve(name)
    written |= write(cluster, "n3", "plain")
    for name in ("n1", "n3"):
        read(cluster, name, written)
    cluster.serve("n2")
    read(cluster, "n2", written)

    entries, root = eventually("all members have the same ledger", lambda: common_head(cluster), TIMEOUT_S)
    for name in MEMBERS:
        cluster.retry("ledger", "verify", "--policy", "trusted.policy", "--endpoint", cluster.url(name))
    print(f"cluster: every member read {len(written)} new objects, and has {entries} ledger entries with the root {root}")


def common_head(cluster: Cluster) -> tuple[int, str] | None:
    ledgers = [json.loads(call(cluster, name, "GET", "/_entangle/v1/status").body)["ledger"] for name in MEMBERS]
    heads = {(ledger["size"], ledger["root"]) for ledger in ledgers}
    assert len(heads) == len(dict(heads)), f"ledgers of one size have different roots: {heads}"
    return heads.pop() if len(heads) == 1 else None


def read_stored(cluster: Cluster, name: str, part: str) -> None:
    for stored in STORED[part]["objects"]:
        version = f"?versionId={stored['version']}" if stored["version"] else ""
        reply = call(cluster, name, "GET", f"/{stored['bucket']}/{quote(stored['key'])}{version}")
        assert (hashlib.sha256(reply.body).hexdigest(), reply.headers["etag"]) == (stored["sha256"], stored["etag"]), stored
    print(f"{part}: arm64 read all {len(STORED[part]['objects'])} objects of release {RELEASE.name}", flush=True)


def write(cluster: Cluster, name: str, bucket: str) -> dict[str, bytes]:
    """Hashes, checksums and ciphers have their own code for each processor."""
    written = {}
    for size in (0, 1000, 300_001, 1_100_000):
        for encryption in ({}, {"x-amz-server-side-encryption": "AES256"}):
            target, body = f"/{bucket}/{name}/{os.urandom(8).hex()}", os.urandom(size)
            checksum = base64.b64encode(zlib.crc32(body).to_bytes(4, "big")).decode()
            call(cluster, name, "PUT", target, body, {"x-amz-checksum-crc32": checksum, **encryption})
            written[target] = body
    return written


def read(cluster: Cluster, name: str, written: Mapping[str, bytes]) -> None:
    for target, body in written.items():
        assert call(cluster, name, "GET", target).body == body, f"{name} returned other bytes for {target}"


def call(cluster: Cluster, name: str, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> Reply:
    """Repeats a request while the node is not ready."""

    def attempt() -> Reply | None:
        assert cluster.processes[name].poll() is None, f"{name} has exited"
        reply = cluster.request(name, method, target, body, headers)
        assert reply.status in (200, 503), (name, method, target, reply.status, reply.body)
        return reply if reply.status == 200 else None

    return eventually(f"{name} serves {method} {target}", attempt, TIMEOUT_S, pause_s=1)


def unpack(part: str, directory: Path) -> None:
    vaults = Path(STORED["vaults"])
    vaults.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", vaults], check=True)
    for name, target in ((part, directory), ("vaults", vaults)):
        subprocess.run(["tar", "-xf", RELEASE / "stored.tar.xz", "--no-same-owner", "--strip-components=1", "-C", target, name], check=True)


def emulated(binary: Path, directory: Path) -> Path:
    """QEMU's default processor has pointer authentication, which is very slow to emulate."""
    script = directory / "entangle-arm64"
    script.write_text(f'#!/bin/sh\nexec qemu-aarch64 -cpu neoverse-n1 -L /usr/aarch64-linux-gnu {shlex.quote(str(binary))} "$@"\n')
    script.chmod(0o755)
    return script


def processor(binary: Path) -> int:
    with binary.open("rb") as file:
        return int.from_bytes(file.read(20)[18:], "little")


if __name__ == "__main__":
    main()
