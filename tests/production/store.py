"""MinIO as the service that holds the backups. Every host reaches it at the same loopback address."""

import concurrent.futures
import contextlib
import os
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import peers
from harness.signing import Account, Connection

ACCOUNT = Account(9900, "backups", "the-secret-of-the-backups")
ADDRESS = "127.0.0.1", ACCOUNT.port
BUCKET = "acme-backups"


@contextlib.contextmanager
def serving(directory: Path) -> Iterator[None]:
    with peers.serving(ACCOUNT, directory / "minio.log", peers.minio(ACCOUNT, [directory / "minio"], directory / "certs")):
        request("PUT", f"/{BUCKET}")
        yield


def request(method: str, target: str) -> bytes:
    with contextlib.closing(Connection(ACCOUNT)) as connection:
        reply = connection.call(method, target)
    assert reply.status == 200, f"{method} {target}: {reply.status} {reply.body!r}"
    return reply.body


def credentials(template: str) -> str:
    """Puts the access key and its secret in place of the two `...` of a page's block."""
    assert template.count("...") == 2, template
    return template.replace("...", ACCOUNT.access_key, 1).replace("...", ACCOUNT.secret_key)


class Relay:
    """Accepts connections at the store's address in another network namespace, and passes them to the store."""

    def __init__(self, namespace: Path) -> None:
        def listen() -> socket.socket:
            with namespace.open("rb") as file:
                os.setns(file, os.CLONE_NEWNET)
            return socket.create_server(ADDRESS)

        # A namespace belongs to a thread, and a socket stays in the one in which it was created.
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            self._listener = pool.submit(listen).result()
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=_pass_on, args=(self._listener.accept()[0],), daemon=True).start()


def _pass_on(client: socket.socket) -> None:
    with client, socket.create_connection(ADDRESS) as server:
        requests = threading.Thread(target=_copy, args=(client, server), daemon=True)
        requests.start()
        _copy(server, client)
        requests.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)
