"""Runs a system with one node in each region of an emulated network."""

import argparse
import contextlib
import json
import os
import pathlib
from collections.abc import Iterator, Sequence
from typing import Any, Self

import wan
from harness import nodes, processes
from loopback import Loopback

EMULATOR = os.environ.get("ENTANGLE_WAN")
# Round trips in milliseconds, from each region to each.
Matrix = dict[str, dict[str, float]]
# The sender's region and the receiver's.
Link = tuple[str, str]
# Flags of the emulator. The kernel's default limits would hold etcd's TCP connections back at these round trips.
TCP_BUFFERS = [f"--sysctl=net.ipv4.{name}=4096 131072 {64 << 20}" for name in ("tcp_rmem", "tcp_wmem")]


class Network(wan.Wan):
    """`flags` go to the emulator's command `up`."""

    def __init__(self, matrix: Matrix, regions: list[str], folder: pathlib.Path, flags: Sequence[object]) -> None:
        super().__init__(EMULATOR, matrix, regions, folder)
        self.flags = flags

    def __enter__(self) -> Self:
        self.call("up", "--matrix", self.file, "--regions", ",".join(self.regions), "--daemon", *self.flags)
        return self

    def counts(self, counter: str) -> list[int]:
        """Returns a counter, such as `packets` or `bytes`, of each directed link."""
        shown = json.loads(self.call("show", "--json"))
        return [link["stats"][counter] for link in (shown["links"] if isinstance(shown, dict) else shown)]

    def traffic(self) -> dict[Link, int]:
        """Returns the bytes that each directed link has carried."""
        return {(link["from"], link["to"]): link["stats"]["bytes"] for link in json.loads(self.call("show", "--json"))}


class Defaults(wan.Entangle):
    """Entangle with default settings. The base class turns the autopilot off."""

    autopilot = ""


class OtherBuild(Defaults):
    """Members of another build. The default build generates the load."""

    def __init__(self, *arguments: Any, program: pathlib.Path) -> None:
        super().__init__(*arguments)
        self.binary = program

    def start(self) -> None:
        super().start()
        self.binary = nodes.default_binary()


@contextlib.contextmanager
def running(kind: Any, where: str | Matrix, options: argparse.Namespace, flags: Sequence[object] = (), loopback: bool = False) -> Iterator[Any]:
    """Starts a fresh system in a fresh network. `where` is a matrix, or a name from `wan.SETS`."""
    matrix, regions = (wan.matrix(wan.SETS[where][0]), wan.SETS[where][1]) if isinstance(where, str) else (where, list(where))
    if not loopback:
        require()
    with (
        processes.workspace(options.folder) as folder,
        Loopback(matrix, regions) if loopback else Network(matrix, regions, folder, flags) as network,
    ):
        # The load generator writes its logs to `out`.
        system = kind(network, nodes.default_binary(), folder, argparse.Namespace(**vars(options) | {"out": folder}))
        try:
            system.start()
            yield system
        finally:
            system.stop()


def tcp() -> str:
    """Names the congestion control of TCP connections."""
    return pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()


def require() -> None:
    if reason := obstacle():
        raise SystemExit(reason)


def obstacle() -> str | None:
    """Says why this machine cannot run the emulator."""
    try:
        wan.needs(EMULATOR)
    except wan.Unmet as unmet:
        return str(unmet)
    return None
