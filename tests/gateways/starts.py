"""A gateway is ready within 2 s, idles under 40 MiB, and leaves nothing behind in the cluster. starts.sh runs this."""

import contextlib
import os
import statistics
import time

from harness import nodes, processes
from harness.polling import until

STARTS = int(os.environ.get("STARTS", "1000"))


def ask_all(*command):
    return [cluster.json(*command, "--endpoint", cluster.url(name)) for name in cluster.processes]


def state():
    """The directory of nodes, and the size of the ledger, which every command makes longer."""
    return [each["nodes"] for each in ask_all("cluster", "nodes")], [each["status"]["ledger"]["size"] for each in ask_all("status")]


def connected():
    return sum(len(each["status"]["mesh"]["gateways"]) for each in ask_all("status"))


@contextlib.contextmanager
def started():
    began = time.monotonic()
    with cluster.gateway(token, "--direct-vaults", "--log", "error") as server:
        nodes.admin_get(server.admin, "/readyz")
        yield server.process, time.monotonic() - began


with nodes.temporary_cluster(members=3) as cluster:
    token = cluster.token("--gateway")
    with started() as (gateway, _):
        time.sleep(10)
        idle_mib = processes.resident_mib(gateway.pid)
        assert connected() == len(cluster.processes)
        gateway.terminate()
        assert gateway.wait() == 0

    before, times = state(), []
    for number in range(STARTS):
        with started() as (gateway, took):
            times.append(took)
            # Every tenth gateway crashes, and cannot say goodbye.
            gateway.kill() if number % 10 == 0 else gateway.terminate()
            gateway.wait()
    until("the members list no gateway", lambda: not connected(), 60, pause_s=1)
    print(f"{STARTS} starts: ready in {1000 * statistics.median(times):.0f} ms, at most {1000 * max(times):.0f} ms")
    print(f"idle: {idle_mib:.1f} MiB resident")
    assert state() == before, "the cluster's state has changed"
    assert max(times) < 2 and idle_mib < 40
