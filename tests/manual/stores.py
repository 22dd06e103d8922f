"""The other S3 store that a page imports from or copies to."""

import contextlib
import subprocess
from collections.abc import Callable, Iterator

from harness import peers, processes
from harness.polling import until
from harness.ports import free_port
from harness.signing import Account
from machines import PATIENCE_S, Machines

MINIO_KEYS = "source", "source-secret"


@contextlib.contextmanager
def minio_at(url: str, alias: str, machines: Machines) -> Iterator[Callable[..., bytes]]:
    """Runs MinIO in place of `url`, and writes its key to `ALIAS.credentials`. Yields a function that runs mc."""
    directory, account = machines.directory, Account(free_port(), *MINIO_KEYS)
    machines.stores[url] = account.url
    credentials = directory / f"{alias}.credentials"
    credentials.touch(0o600)
    credentials.write_text(f"[default]\naws_access_key_id = {account.access_key}\naws_secret_access_key = {account.secret_key}\n")
    environment = processes.environment({f"MC_HOST_{alias}": f"http://{account.access_key}:{account.secret_key}@127.0.0.1:{account.port}"})

    def mc(command: str, content: bytes = b"") -> bytes:
        words = ["mc", "--quiet", "--config-dir", "mc", *command.split()]
        return subprocess.run(words, input=content, cwd=directory, env=environment, stdout=subprocess.PIPE, check=True).stdout

    with peers.serving(account, directory / "minio.log", peers.minio(account, [directory / "minio"], directory / "certs")):
        yield mc


def wait_for_state(machines: Machines, state: str, bucket: str = "photos") -> None:
    def is_reached() -> bool:
        status = machines.run("replication", "status", bucket)
        assert state in status, status
        return True

    until(f"the copy of {bucket} is {state}", is_reached, PATIENCE_S, pause_s=0.5, ignoring=(AssertionError,))
