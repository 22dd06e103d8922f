"""A TCP relay that notes when each S3 request begins and ends. It forwards the bytes unchanged, so signatures stay valid."""

import asyncio
import contextlib
import re
import socket
import time
import urllib.parse
from dataclasses import dataclass

# Without a delay, independent requests would often run in sequence by chance, and look as if they depended on each other.
DELAY_S = 0.04
REQUEST_LINE = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) /[^/? ]*/?([^? ]*)\??(\S*) HTTP/1\.1\r\n")
DELETED_KEY = re.compile(rb"<Key>([^<]*)</Key>")
LISTING_PARAMETERS = {"list-type", "prefix", "delimiter"}


@dataclass
class Request:
    """Times are those of `time.monotonic`."""

    start: float
    end: float
    # "read", "write" or "list". Empty for a request about the bucket itself.
    kind: str
    # The key, or the prefix of a listing.
    name: str


def parse(data: bytes) -> Request | None:
    """Returns the request that begins with these bytes, if any."""
    if not (line := REQUEST_LINE.match(data)):
        return None
    method, path, query = (part.decode() for part in line.groups())
    key, parameters, now = urllib.parse.unquote(path), dict(urllib.parse.parse_qsl(query, keep_blank_values=True)), time.monotonic()
    if key or "delete" in parameters:
        return Request(now, now, "read" if method in ("GET", "HEAD") else "write", key)
    return Request(now, now, "list" if LISTING_PARAMETERS & parameters.keys() else "", parameters.get("prefix", ""))


class Relay:
    """Serves one client."""

    def __init__(self, server_port: int) -> None:
        self.server_port, self.listener = server_port, socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.requests: list[Request] = []

    async def start(self) -> asyncio.Server:
        return await asyncio.start_server(self.serve, sock=self.listener)

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", self.server_port)
        current = Request(0, 0, "", "")

        async def forward_requests() -> None:
            nonlocal current
            with contextlib.closing(to_server):
                while data := await from_client.read(1 << 16):
                    if request := parse(data):
                        current = request
                        self.requests.append(request)
                        await asyncio.sleep(DELAY_S)
                    # DeleteObjects counts as a write of its first key.
                    if current.kind == "write" and not current.name and (key := DELETED_KEY.search(data)):
                        current.name = key[1].decode()
                    to_server.write(data)
                    await to_server.drain()

        async def forward_responses() -> None:
            with contextlib.closing(to_client):
                while data := await from_server.read(1 << 16):
                    current.end = time.monotonic()
                    to_client.write(data)
                    await to_client.drain()

        # Connections that are still open are cancelled when the recording ends.
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(forward_requests(), forward_responses(), return_exceptions=True)
