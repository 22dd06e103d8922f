"""Kills all members of a saturated cluster, and checks that every acknowledged write and every receipt survives.

    PYTHONPATH=tests python3 tests/cluster/overload.py BINARY

Only under overload do members hold puts for batches and seal blocks in groups. The other fault tests use light loads.
"""

import contextlib
import http.client
import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import processes
from harness.polling import TIMEOUT_S, until
from receipts import running_cluster, verdict

ROUNDS = 3
LOAD_SECONDS = 4
WAITS = ["commit", "included"] * 4


def main():
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    with running_cluster(Path(sys.argv[1]).resolve(), 3) as cluster:
        names = list(cluster.processes)
        for number in range(ROUNDS):
            acknowledged = write_until_killed(cluster, names, number)
            restart(cluster, names)
            for path, receipt in acknowledged:
                for name in names:
                    assert cluster.request(name, "GET", path)[:2] == (200, path.encode()), f"{path} is lost at {name}"
                assert verdict(cluster.binary, cluster.policy, receipt) == "accepted", path
            print(f"round {number}: {len(acknowledged)} sampled writes and their receipts survived")
        for name in names:
            cluster.run("ledger", "verify", "--policy", cluster.policy, "--endpoint", cluster.url(name))
        print("the ledger of every member verifies")


def write_until_killed(cluster, names, number):
    """Returns the path and the receipt of each write that was acknowledged beside the load."""
    command = [cluster.binary, "bench", "--api", "native", "--clients", "256", "--seconds", str(TIMEOUT_S)]
    command += [f"--at=here={cluster.url(name)}" for name in names]
    load = processes.spawn(cluster.directory / "load.log", command, cluster.variables)
    with ThreadPoolExecutor(len(WAITS)) as pool:
        try:
            clients = enumerate(zip(itertools.cycle(names), WAITS))
            writers = [pool.submit(write, cluster, name, f"/plain/{number}-{at}", wait) for at, (name, wait) in clients]
            time.sleep(LOAD_SECONDS)
            assert load.poll() is None, "the load generator exited"
        finally:
            cluster.kill(*names)
            processes.kill(load)
    written = [writer.result() for writer in writers]
    assert all(written), "a client had no write acknowledged"
    return list(itertools.chain(*written))


def write(cluster, name, prefix, wait):
    acknowledged = []
    with contextlib.suppress(OSError, http.client.HTTPException):
        for count in itertools.count():
            path = f"{prefix}-{count}"
            reply = cluster.request(name, "PUT", path, path.encode(), {"x-entangle-wait": wait})
            if reply.status == 200 and (receipt := reply.headers["x-entangle-receipt"]):
                acknowledged.append((path, receipt))
    return acknowledged


def restart(cluster, names):
    def takes_writes(name):
        return cluster.request(name, "PUT", "/plain/ready", headers={"x-entangle-wait": "included"}).status == 200

    for name in names:
        cluster.serve(name)
    for name in names:
        until(f"{name} takes writes", lambda name=name: takes_writes(name), ignoring=(OSError,))


if __name__ == "__main__":
    main()
