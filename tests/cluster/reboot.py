"""Reboots a member of the grown cluster under writes, scaled down and with the default settings: `reboot.py BINARY [scaled|defaults]`.

In both, the member must become ready, and fetch less than half of the state. GROWN_PROGRAM names the program `grown`.
"""

import contextlib
import os
import sys
import time

from harness.grown import grown_cluster
from harness.signing import Connection

# The bytes of each write, the seconds that the member is away, and the seconds in which it must become ready.
# With both sizes, the other members trim their journals during the absence, and again during a transfer of the whole state.
SIZES = {"scaled": (100_000, 8, 60), "defaults": (100, 70, 240)}
MEMBER = 3


def reboot(binary, size):
    write_len, away_s, ready_within_s = SIZES[size]
    began = time.monotonic()
    with grown_cluster(binary, defaults=size == "defaults") as cluster, contextlib.closing(Connection(cluster.accounts[1])) as connection:
        print(f"{size}: grown in {time.monotonic() - began:.0f} s", flush=True)

        def write_each_second(seconds, until=lambda: False):
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline and not until():
                reply = connection.call("PUT", "/grown-state/new", os.urandom(write_len))
                assert reply.status in (200, 503), reply
                time.sleep(1)

        cluster.command("kill", MEMBER)
        write_each_second(away_s)
        received, began = cluster.command("received", MEMBER), time.monotonic()
        cluster.command("restart", MEMBER)
        write_each_second(ready_within_s, lambda: cluster.is_ready(MEMBER))
        is_ready, fetched = cluster.is_ready(MEMBER), cluster.command("received", MEMBER) - received
        outcome = f"{'ready' if is_ready else 'not ready'} after {time.monotonic() - began:.0f} s"
        print(f"{size}: {outcome}, with {fetched / 1e6:.1f} MB fetched for a state of {cluster.state_bytes / 1e6:.0f} MB", flush=True)
        return is_ready and fetched < cluster.state_bytes / 2


if __name__ == "__main__":
    failed = [size for size in sys.argv[2:] or SIZES if not reboot(sys.argv[1], size)]
    sys.exit(f"failed: {failed}" if failed else 0)
