"""A gateway is ready within 2 s, idles under 40 MiB, and leaves nothing behind in the cluster."""

import atexit
import json
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

binary, token, starts, *nodes = sys.argv[1:]


def ask(node, *command):
    return json.loads(subprocess.check_output([binary, "--json", *command, "--endpoint", node]))


def state():
    """The directory of nodes, and the size of the ledger, which every command makes longer."""
    return [(ask(node, "cluster", "nodes")["nodes"], ask(node, "status")["status"]["ledger"]["size"]) for node in nodes]


def start():
    began = time.monotonic()
    command = [binary, "--json", "gateway", "--join", f"@{token}", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    gateway = subprocess.Popen([*command, "--direct-vaults", "--log", "error"], stdout=subprocess.PIPE)
    atexit.register(gateway.kill)
    with gateway.stdout, urllib.request.urlopen(f"http://{json.loads(gateway.stdout.readline())['admin']}/readyz"):
        return gateway, time.monotonic() - began


def connected():
    return sum(len(ask(node, "status")["status"]["mesh"]["gateways"]) for node in nodes)


gateway, _ = start()
time.sleep(10)
idle_mib = int(Path(f"/proc/{gateway.pid}/status").read_text().split("VmRSS:")[1].split()[0]) / 1024
assert connected() == len(nodes)
gateway.terminate()
assert gateway.wait() == 0

before, times = state(), []
for number in range(int(starts)):
    gateway, took = start()
    times.append(took)
    # Every tenth gateway crashes, and cannot say goodbye.
    gateway.kill() if number % 10 == 0 else gateway.terminate()
    gateway.wait()
deadline = time.monotonic() + 60
while connected():
    assert time.monotonic() < deadline, "the members still list gateways"
    time.sleep(1)
print(f"{starts} starts: ready in {1000 * statistics.median(times):.0f} ms, at most {1000 * max(times):.0f} ms")
print(f"idle: {idle_mib:.1f} MiB resident")
assert state() == before, "the cluster's state has changed"
assert max(times) < 2 and idle_mib < 40
