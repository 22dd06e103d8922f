"""A TCP relay that makes an S3 server distant, and records when that server acknowledges each PUT.

It delays all bytes by the one-way latency, and a new connection by one more round trip. It has no loss and no slow start.
It runs as a process of its own, so that the benchmark's threads do not delay it:

    distant_store.py PORT SERVER_PORT ONE_WAY_MS
"""

import asyncio
import contextlib
import pathlib
import re
import sys
import time
from collections.abc import Callable, Iterator

from harness import processes
from harness.polling import until
from harness.ports import free_port, is_listening

ETAG = re.compile(rb'\r\netag: "([0-9a-f]+)"', re.IGNORECASE)
# In flight in one direction of a connection: at most 8 MiB.
CHUNK_LEN_MAX, CHUNKS_MAX = 256 << 10, 32


class Relay:
    def __init__(self, port: int, log: pathlib.Path) -> None:
        self.url, self.log = f"http://127.0.0.1:{port}", log

    def arrivals(self) -> dict[str, float]:
        """The `time.monotonic` at which the server first acknowledged each ETag."""
        return {etag: float(moment) for etag, moment in reversed(re.findall(r"^stored (\w+) (\S+)\n", self.log.read_text(), re.MULTILINE))}


@contextlib.contextmanager
def relay(folder: pathlib.Path, server_port: int, one_way_ms: float) -> Iterator[Relay]:
    port, log = free_port(), folder / "relay.log"
    process = processes.spawn(log, [sys.executable, "-B", __file__, port, server_port, one_way_ms])
    try:
        until("the relay listens", lambda: is_listening(port))
        yield Relay(port, log)
    finally:
        processes.kill(process)


class Exchange:
    """Follows the requests of one connection. Clients send the next request only after a response."""

    def __init__(self) -> None:
        self.is_put = False

    def see_request(self, chunk: bytes) -> None:
        self.is_put = self.is_put or chunk.startswith(b"PUT /")

    def see_response(self, chunk: bytes) -> None:
        if chunk.startswith(b"HTTP/1.1 100"):
            return
        if self.is_put and chunk.startswith(b"HTTP/1.1 200") and (etag := ETAG.search(chunk)):
            print("stored", etag[1].decode(), time.monotonic(), flush=True)
        self.is_put = False


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float, see: Callable[[bytes], None]) -> None:
    held: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)

    async def receive() -> None:
        while chunk := await reader.read(CHUNK_LEN_MAX):
            see(chunk)
            await held.put((time.monotonic() + delay_s, chunk))
        await held.put((time.monotonic() + delay_s, b""))

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(receive())
        while True:
            due, chunk = await held.get()
            await asyncio.sleep(due - time.monotonic())
            if not chunk:
                break
            writer.write(chunk)
            await writer.drain()
    writer.write_eof()


async def serve(port: int, server_port: int, delay_s: float) -> None:
    async def connect(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(client):
            await asyncio.sleep(2 * delay_s)
            responses, server = await asyncio.open_connection("127.0.0.1", server_port, limit=CHUNK_LEN_MAX)
            exchange = Exchange()
            with contextlib.closing(server):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(carry(requests, server, delay_s, exchange.see_request))
                    tasks.create_task(carry(responses, client, delay_s, exchange.see_response))

    listener = await asyncio.start_server(connect, "127.0.0.1", port, limit=CHUNK_LEN_MAX, backlog=512)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]) / 1000))
