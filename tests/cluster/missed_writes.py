"""What the return of a member costs beside a large state: `missed_writes.py BINARY`.

The state has STATE_MIB (2,048) MiB of inline objects, and no setting is changed. TMPDIR needs five times that space. GROWN_PROGRAM
names the program `grown`. The member misses 10 MB of writes three times, and the bytes on its incoming link are counted:

1. The others have kept their journals. It may fetch 30 MB.
2. Their disks were nearly full, so the journals are gone. It may fetch a tenth of the state.
3. The same, while new writes take half of its link. It must become ready.
"""

import concurrent.futures
import contextlib
import os
import random
import sys
import time

from harness.grown import grown_cluster
from harness.nodes import admin_get
from harness.signing import Connection

MIB, GIB = 1 << 20, 1 << 30
STATE_BYTES = int(os.environ.get("STATE_MIB", "2048")) * MIB
LARGE, SMALL = 100_000, 2_000
MEMBER, LINK_BITS, WIDE_BITS, CLIENTS = 3, 40_000_000, 10_000_000_000, 8
# The other members make a checkpoint and trim their journals within a minute.
AWAY_S = 70


def put_all(cluster, keys, size):
    def put_share(share):
        with contextlib.closing(Connection(cluster.accounts[1])) as connection:
            for key in share:
                while (status := connection.call("PUT", f"/grown-state/{key}", os.urandom(size)).status) == 503:
                    time.sleep(0.1)
                assert status == 200, status

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(put_share, [keys[client::CLIENTS] for client in range(CLIENTS)]))


def new_keys(count):
    return [f"{random.getrandbits(64):016x}" for _ in range(count)]


def leave_free(cluster, length):
    for member in cluster.accounts:
        cluster.command("leave-free", member, length)


def metric(cluster, member, name):
    lines = admin_get(cluster.admins[member], "/metrics").splitlines()
    return next(float(line.split()[1]) for line in lines if line.split()[0] in (name, name + "_total"))


def miss_writes(cluster, loses_journals):
    cluster.command("kill", MEMBER)
    put_all(cluster, new_keys(50), LARGE)
    put_all(cluster, new_keys(2_500), SMALL)
    if loses_journals:
        # These move the journal to its next segment, and add nothing to the state.
        put_all(cluster, [f"overwritten-{number % CLIENTS}" for number in range(700)], LARGE)
    time.sleep(AWAY_S)
    if loses_journals:
        leave_free(cluster, 32 * MIB)
        while metric(cluster, 1, "entangle_journal_retained_bytes"):
            time.sleep(0.5)
        leave_free(cluster, 100 * GIB)


def come_back(cluster, title, bytes_per_s=0):
    """Returns the bytes that the member has received until it was ready, and its state transfers."""
    received, began, written = cluster.command("received", MEMBER), time.monotonic(), 0
    cluster.command("restart", MEMBER)
    while not cluster.is_ready(MEMBER):
        assert time.monotonic() - began < 900, f"{title}: the member is not ready"
        due = int((time.monotonic() - began) * bytes_per_s / LARGE) - written
        put_all(cluster, new_keys(due), LARGE)
        written += due
        time.sleep(0.1)
    received, transfers = cluster.command("received", MEMBER) - received, metric(cluster, MEMBER, "entangle_states_installed")
    print(
        f"{title}: ready after {time.monotonic() - began:.0f} s and {transfers:.0f} state transfers; received {received / 1e6:.1f} MB,",
        f"{100 * received / STATE_BYTES:.1f} % of the state, while {written * LARGE / 1e6:.0f} MB were written",
        flush=True,
    )
    return received, transfers


def main(binary):
    with grown_cluster(binary, defaults=True) as cluster:
        for member in cluster.accounts:
            cluster.command("narrow", member, WIDE_BITS)
        leave_free(cluster, 100 * GIB)
        small_bytes = STATE_BYTES // 20
        put_all(cluster, new_keys(small_bytes // SMALL), SMALL)
        put_all(cluster, new_keys((STATE_BYTES - small_bytes - cluster.state_bytes) // LARGE), LARGE)
        while not cluster.is_ready(MEMBER):
            time.sleep(1)
        time.sleep(5)
        cluster.command("narrow", MEMBER, LINK_BITS)

        miss_writes(cluster, loses_journals=False)
        received, transfers = come_back(cluster, "journals kept")
        assert received <= 30e6 and transfers == 0

        miss_writes(cluster, loses_journals=True)
        received, transfers = come_back(cluster, "journals gone")
        assert received <= STATE_BYTES / 10 and transfers == 1

        miss_writes(cluster, loses_journals=True)
        _, transfers = come_back(cluster, "journals gone, under writes", LINK_BITS / 8 / 2)
        assert transfers == 1


if __name__ == "__main__":
    main(sys.argv[1])
