"""Local stores for `rounds.local_cluster`, beside those of peers.py and saturation.py."""

import pathlib
import subprocess

import peers
import saturation
from harness import processes
from harness.nodes import Cluster
from harness.peers import SEAWEEDFS, minio, seaweedfs
from harness.signing import Account


class Defaults(saturation.Dace):
    """Entangle with default settings. The base class turns the autopilot off."""

    autopilot = ""


class OtherBuild(Defaults):
    """Members of another build. The default build generates the load."""

    def __init__(self, folder: pathlib.Path, nodes: int, program: pathlib.Path) -> None:
        super().__init__(folder, nodes)
        self.program = program

    def new_cluster(self) -> Cluster:
        cluster = super().new_cluster()
        cluster.binary = self.program
        return cluster


class Minio(peers.Store):
    """One server on one directory, without erasure coding."""

    name = "MinIO"

    def start(self) -> None:
        command, variables = minio(account(self), [self.folder / "0"], self.folder / "certs")
        self.run(0, command, **variables)


class Seaweed(peers.Store):
    """SeaweedFS in one process, with its defaults. It flushes nothing before it acknowledges a write."""

    name = "SeaweedFS"

    @staticmethod
    def version() -> str:
        words = subprocess.run([SEAWEEDFS, "version"], capture_output=True, text=True, check=True).stdout.split()
        return f"SeaweedFS {words[2]}"

    def start(self) -> None:
        command, variables = seaweedfs(account(self), self.folder / "0", volume_mb=1024)
        self.run(0, command, **variables)

    def __exit__(self, *_: object) -> None:
        # A clean stop takes many seconds, and the data is not used again.
        processes.kill(*self.processes)


class SynchronousSeaweed(Seaweed):
    """Its files inherit the attribute with which a write returns only when it is durable. The filer's database is among them."""

    def start(self) -> None:
        (self.folder / "0").mkdir(exist_ok=True)
        subprocess.run(["chattr", "+S", self.folder / "0"], check=True)
        super().start()


def account(store: peers.Store, at: int = 0) -> Account:
    return Account(store.ports[at], peers.ACCESS_KEY, peers.SECRET_KEY)
