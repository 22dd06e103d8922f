"""Kills all members of a saturated cluster, and checks that every acknowledged write and every receipt survives.

    overload.py BINARY

Only under overload do members hold puts for batches and seal blocks in groups. The other fault tests use light loads.
"""

import contextlib
import http.client
import itertools
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from receipts import (
    ENVIRONMENT,
    TIMEOUT_S,
    running_cluster,
    signed,
    verdict,
    wait_until,
)

ROUNDS = 3
LOAD_SECONDS = 4
WAITS = ["commit", "included"] * 4


def main():
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    with running_cluster(Path(sys.argv[1]).resolve(), 3) as cluster:
        addresses = [process.args[process.args.index("--s3") + 1] for process in cluster.processes]
        for number in range(ROUNDS):
            acknowledged = write_until_killed(cluster, addresses, number)
            restart(cluster, addresses)
            for path, receipt in acknowledged:
                for address in addresses:
                    assert request(address, "GET", path)[:2] == (200, path.encode()), f"{path} is lost at {address}"
                assert verdict(cluster.binary, cluster.policy, receipt) == "accepted", path
            print(f"round {number}: {len(acknowledged)} sampled writes and their receipts survived")
        for address in addresses:
            cluster.run("ledger", "verify", "--policy", cluster.policy, "--endpoint", f"http://{address}")
        print("the ledger of every member verifies")


def write_until_killed(cluster, addresses, number):
    """Returns the path and the receipt of each write that was acknowledged beside the load."""
    command = [cluster.binary, "bench", "--api", "native", "--clients", "256", "--seconds", str(TIMEOUT_S)]
    command += [f"--at=here=http://{address}" for address in addresses]
    load = subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    with ThreadPoolExecutor(len(WAITS)) as pool:
        try:
            clients = enumerate(zip(itertools.cycle(addresses), WAITS))
            writers = [pool.submit(write, address, f"/plain/{number}-{at}", wait) for at, (address, wait) in clients]
            time.sleep(LOAD_SECONDS)
            assert load.poll() is None, "the load generator exited"
        finally:
            for process in [*cluster.processes, load]:
                process.kill()
            for process in [*cluster.processes, load]:
                process.wait()
    written = [writer.result() for writer in writers]
    assert all(written), "a client had no write acknowledged"
    return list(itertools.chain(*written))


def write(address, prefix, wait):
    acknowledged = []
    with contextlib.suppress(OSError, http.client.HTTPException):
        for count in itertools.count():
            path = f"{prefix}-{count}"
            status, _, receipt = request(address, "PUT", path, path.encode(), {"x-entangle-wait": wait})
            if status == 200 and receipt:
                acknowledged.append((path, receipt))
    return acknowledged


def restart(cluster, addresses):
    for at, process in enumerate(cluster.processes):
        command = list(process.args)
        if "--join" in command:
            del command[command.index("--join") : command.index("--join") + 2]
        with open(cluster.directory / f"n{at}.log", "ab") as log:
            cluster.processes[at] = subprocess.Popen(command, env=ENVIRONMENT, cwd=cluster.directory, stdout=log, stderr=log)
    for address in addresses:
        wait_until(lambda address=address: takes_writes(address), f"{address} to take writes")


def takes_writes(address):
    with contextlib.suppress(OSError):
        return request(address, "PUT", "/plain/ready", headers={"x-entangle-wait": "included"})[0] == 200
    return False


def request(address, method, path, body=b"", headers=None):
    """Returns the status, the body and the receipt."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, body, signed(method, path, body, {"host": address, **(headers or {})}))
        response = connection.getresponse()
        return response.status, response.read(), response.getheader("x-entangle-receipt")


if __name__ == "__main__":
    main()
