"""Local stores for `rounds.local_cluster`, beside those of peers.py and saturation.py."""

import peers
import saturation
from harness.peers import minio
from harness.signing import Account


class Defaults(saturation.Dace):
    """Entangle with default settings. The base class turns the autopilot off."""

    autopilot = ""


class Minio(peers.Store):
    """One server on one directory, without erasure coding."""

    name = "MinIO"

    def start(self) -> None:
        command, variables = minio(account(self), [self.folder / "0"], self.folder / "certs")
        self.run(0, command, **variables)


def account(store: peers.Store, at: int = 0) -> Account:
    return Account(store.ports[at], peers.ACCESS_KEY, peers.SECRET_KEY)
