"""Sends S3 requests from Python to the server in an emulated region."""

import concurrent.futures
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import wan
from harness.signing import Account, Connection, Reply


def connect(system: Any, region: str) -> Connection:
    """The connection stays in the region's network, whichever thread uses it."""
    connection = Connection(Account(wan.S3_PORT), timeout=30)
    system.wan.inside(region, connection.connect)
    # A new connection would be opened outside that network.
    connection.auto_open = 0
    return connection


def call(connection: Connection, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> Reply:
    """Fails unless the request succeeds."""
    reply = connection.call(method, target, body, headers)
    if reply.status >= 300:
        raise SystemExit(f"{method} {target}: status {reply.status}: {reply.body[:300]!r}")
    return reply


def timed_ms(act: Callable[..., object], *arguments: Any) -> float:
    began = time.monotonic()
    act(*arguments)
    return (time.monotonic() - began) * 1000


def call_all(system: Any, regions: Sequence[str], method: str, targets: Sequence[str], clients: int, body: bytes = b"") -> None:
    """Sends each request once from each of the regions, with so many clients in each."""

    def send(region: str, first: int) -> None:
        connection = connect(system, region)
        for target in targets[first::clients]:
            call(connection, method, target, body)
        connection.close()

    with concurrent.futures.ThreadPoolExecutor(len(regions) * clients) as pool:
        for sending in [pool.submit(send, region, first) for region in regions for first in range(clients)]:
            sending.result()
