"""A UDP forwarder in front of the mesh ports, which can narrow the links into one host."""

import selectors
import socket
import threading
import time

Address = tuple[str, int]

MESH_PORT = 9700
FORWARDED_PORT = 9701
BURST_BYTES = 20_000


class Links:
    """The hosts must advertise FORWARDED_PORT. The thread ends with the scenario's process."""

    def __init__(self, hosts: list[str]) -> None:
        # A host, and the bytes per second that reach it.
        self.limit: tuple[str, int] | None = None
        self._allowance, self._refilled = 0.0, time.monotonic()
        self._selector = selectors.DefaultSelector()
        self._upstream: dict[tuple[Address, str], socket.socket] = {}
        for host in hosts:
            self._open((host, FORWARDED_PORT), None)
        threading.Thread(target=self._run, daemon=True).start()

    def _open(self, address: Address, way_back: tuple[socket.socket, Address] | None) -> socket.socket:
        opened = socket.socket(type=socket.SOCK_DGRAM)
        opened.bind(address)
        self._selector.register(opened, selectors.EVENT_READ, (opened, way_back))
        return opened

    def _run(self) -> None:
        while True:
            for key, _ in self._selector.select():
                receiver, way_back = key.data
                datagram, source = receiver.recvfrom(65_536)
                sender, target = way_back or self._way_to_host(receiver, source)
                if self._passes(target[0], len(datagram)):
                    sender.sendto(datagram, target)

    def _way_to_host(self, front: socket.socket, source: Address) -> tuple[socket.socket, Address]:
        host = front.getsockname()[0]
        if (source, host) not in self._upstream:
            self._upstream[source, host] = self._open((source[0], 0), (front, source))
        return self._upstream[source, host], (host, MESH_PORT)

    def _passes(self, host: str, length: int) -> bool:
        limit = self.limit
        if limit is None or limit[0] != host:
            return True
        now = time.monotonic()
        self._allowance, self._refilled = min(BURST_BYTES, self._allowance + (now - self._refilled) * limit[1]), now
        if self._allowance < length:
            return False
        self._allowance -= length
        return True
