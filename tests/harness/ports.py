"""Ports on the loopback interface."""

import contextlib
import itertools
import random
import socket

# Below the range of outgoing connections, one of which could otherwise take the port of a server that is restarting.
PORTS = range(20_000, 32_000)
_candidates = itertools.cycle(random.Random().sample(PORTS, len(PORTS)))


def free_port() -> int:
    """Returns a port that is free for TCP and UDP. It is not returned again until all others have been tried."""
    for port in itertools.islice(_candidates, len(PORTS)):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise OSError("no port is free")


def is_listening(port: int, host: str = "127.0.0.1") -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0
