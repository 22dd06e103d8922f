"""Local stores for `rounds.local_cluster`, beside those of peers.py and saturation.py."""

import pathlib

import peers
import saturation
from harness.nodes import Cluster
from harness.peers import minio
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


def account(store: peers.Store, at: int = 0) -> Account:
    return Account(store.ports[at], peers.ACCESS_KEY, peers.SECRET_KEY)
