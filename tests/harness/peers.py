"""Other servers that tests and benchmarks run, without telemetry or update checks.

Programs come from PATH, unless ENTANGLE_MINIO, ENTANGLE_WEED or ENTANGLE_GARAGE names one, or ENTANGLE_ETCD the directory of etcd and etcdctl.
"""

import contextlib
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from . import processes
from .polling import eventually
from .ports import free_port
from .signing import Account, Connection


def _locate(program: str) -> Path:
    """The path is absolute, because servers start in another directory."""
    return Path(shutil.which(program) or program).absolute()


MINIO, SEAWEEDFS, GARAGE = (_locate(os.environ.get(f"ENTANGLE_{name.upper()}", name)) for name in ("minio", "weed", "garage"))
ETCD, ETCDCTL = (_locate(os.path.join(os.environ.get("ENTANGLE_ETCD", ""), name)) for name in ("etcd", "etcdctl"))


class Peer(NamedTuple):
    """The last arguments of `processes.spawn`."""

    command: list[object]
    variables: dict[str, str]


def minio(account: Account, drives: Iterable[object], certs: Path, host: str = "127.0.0.1", **variables: str) -> Peer:
    variables |= {f"MINIO_{setting}": "off" for setting in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    variables |= {"MINIO_ROOT_USER": account.access_key, "MINIO_ROOT_PASSWORD": account.secret_key}
    return Peer([MINIO, "server", *drives, "--address", f"{host}:{account.port}", "--certs-dir", certs], variables)


def seaweedfs(account: Account, data: Path, volume_mb: int) -> Peer:
    data.mkdir(exist_ok=True)
    ports = {f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
    ports |= {"s3.port": account.port, "s3.port.iceberg": 0}
    flags = [f"-dir={data}", "-ip=127.0.0.1", "-s3", "-master.telemetry=false", f"-master.volumeSizeLimitMB={volume_mb}", "-volume.max=100"]
    flags += [f"-{name}={port}" for name, port in ports.items()]
    return Peer([SEAWEEDFS, "server", *flags], {"AWS_ACCESS_KEY_ID": account.access_key, "AWS_SECRET_ACCESS_KEY": account.secret_key})


def etcd_command(name: str, data: Path, client_url: str, peer_urls: Mapping[str, str]) -> list[object]:
    """One member with default settings. `peer_urls` has all members, by name."""
    flags = ["--initial-cluster", ",".join(f"{member}={url}" for member, url in peer_urls.items())]
    flags += ["--listen-peer-urls", peer_urls[name], "--initial-advertise-peer-urls", peer_urls[name]]
    return [ETCD, "--name", name, "--data-dir", data, *flags, "--listen-client-urls", client_url, "--advertise-client-urls", client_url]


@contextlib.contextmanager
def serving(account: Account, log: Path, peer: Peer) -> Iterator[Account]:
    """Runs an S3 server from its first listing of buckets to the end of the `with` block, and then kills it."""

    def is_ready() -> bool:
        assert process.poll() is None, f"{peer.command[0]} exited:\n{log.read_text()[-2000:]}"
        with contextlib.closing(Connection(account)) as connection:
            return connection.call("GET", "/").status == 200

    process = processes.spawn(log, *peer)
    try:
        eventually(f"{peer.command[0]} serves requests", is_ready, 600)
        yield account
    finally:
        processes.kill(process)
