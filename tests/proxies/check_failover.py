"""Through the packaged HAProxy, boto3 sees no error and no slow request while one of three members fails.

This bounds wall time, so it needs an otherwise idle machine.
"""

import concurrent.futures
import contextlib
import itertools
import random
import signal
import ssl
import subprocess
import threading
import time
import urllib.request

import boto3
import packaged
from botocore.config import Config
from harness import nodes, processes
from harness.polling import eventually, until
from packaged import ip

REQUEST_S_MAX = 10
FAULT_S = 15
# The keep-alive probes of the packaged file give up after 10 s.
PROBES_S = 12
# boto3's default, and the three attempts that most other SDKs make.
RETRIES = (None, None, {"mode": "standard"}, {"mode": "standard"})


class Member:
    """A member in a network namespace of its own."""

    def __init__(self, program, address):
        self.program, self.address, self.name = program, address, f"node-{address[-1]}"
        self.flags = ["--name", self.name, "--mesh", f"{address}:9700"]
        ip(f"netns add {self.name}")
        ip(f"link add {self.name} master switch up type veth peer name eth0 netns {self.name}")
        for command in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            ip(f"-netns {self.name} {command}")

    def start(self, *flags):
        directory = self.program.directory
        tls = ["--s3-tls-cert", directory / "ca.crt", "--s3-tls-key", directory / "s3.key"]
        command = nodes.serve_command(self.program.binary, self.name, *self.flags, "--s3", "0.0.0.0:9000", "--admin", "off", *tls, *flags)
        self.process = processes.spawn(directory / f"{self.name}.log", ["nsenter", f"--net=/run/netns/{self.name}", *command], self.program.variables)
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=directory / "ca.crt"))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        eventually(f"{self.name} is ready", lambda: opener.open(f"https://{self.address}:9000/minio/health/ready", timeout=10))

    def changes(self, state):
        """How often HAProxy has logged this state of the member."""
        return (self.program.directory / "haproxy.log").read_text().count(f"entangle/{self.name} is {state}")


@contextlib.contextmanager
def killed(member):
    processes.kill(member.process)
    yield
    member.start()


@contextlib.contextmanager
def silent(member):
    ip(f"link set {member.name} nomaster")
    yield
    ip(f"link set {member.name} master switch")


@contextlib.contextmanager
def cut_off_from_its_peers(member):
    peers = set(packaged.SERVERS) - {member.address}
    for peer in peers:
        # No interface has this address, so packets vanish without an error.
        ip(f"-netns {member.name} neighbour replace {peer} lladdr 02:00:00:00:00:99 dev eth0")
    yield
    for peer in peers:
        ip(f"-netns {member.name} neighbour delete {peer} dev eth0")


@contextlib.contextmanager
def frozen(member):
    member.process.send_signal(signal.SIGSTOP)
    yield
    member.process.send_signal(signal.SIGCONT)


def work(s3, prefix, stop, seconds):
    def timed(call, key, **arguments):
        started = time.monotonic()
        response = call(Bucket="photos", Key=key, **arguments)
        body = response["Body"].read() if "Body" in response else None
        seconds.append(time.monotonic() - started)
        return body

    for number, size in enumerate(itertools.cycle((100, 4_000, 300_000))):
        key, body = f"{prefix}/{number}", random.randbytes(size)
        # The condition fails if a retry is not recognized.
        timed(s3.put_object, key, Body=body, IfNoneMatch="*")
        # boto3 does not resume a response that breaks off, so the test reads what fits into one packet.
        assert timed(s3.get_object, key, Range="bytes=-100") == body[-100:], key
        if number % 2:
            timed(s3.delete_object, key)
        if stop.wait(0.1):
            return


def survive(fault, member, clients):
    stop, seconds = threading.Event(), []
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        workers = [pool.submit(work, s3, f"{fault.__name__}/{number}", stop, seconds) for number, s3 in enumerate(clients)]

        def wait_for_requests():
            wanted = len(seconds) + 40
            until("the clients make progress", lambda: len(seconds) >= wanted or any(worker.done() for worker in workers))

        try:
            wait_for_requests()
            downs = member.changes("DOWN")
            with fault(member):
                time.sleep(FAULT_S)
                assert member.changes("DOWN") > downs, f"HAProxy still uses {member.name}"
                ups = member.changes("UP")
            until(f"HAProxy uses {member.name} again", lambda: member.changes("UP") > ups)
            wait_for_requests()
        finally:
            stop.set()
        for worker in workers:
            worker.result()
    print(f"{member.name} {fault.__name__.replace('_', ' ')}: {len(seconds)} requests, no error, the slowest took {max(seconds):.1f} s")
    assert max(seconds) <= REQUEST_S_MAX


def drop_idle_connections(member, s3):
    """If a silent host has lost power, a request later fails on each connection that HAProxy has kept."""

    def connections():
        return subprocess.check_output(["ss", "--no-header", "--tcp", "state", "established", "dst", member.address], text=True)

    for _ in range(2 * len(packaged.SERVERS)):
        s3.head_bucket(Bucket="photos")
    assert connections()
    with silent(member):
        time.sleep(PROBES_S)
        assert not connections(), f"HAProxy keeps connections to a silent host:\n{connections()}"
        ups = member.changes("UP")
    until(f"HAProxy uses {member.name} again", lambda: member.changes("UP") > ups)


def main():
    with processes.workspace() as directory:
        packaged.prepare(directory)
        # `ip netns` keeps its files there.
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        # Without an address of its own, the bridge would change it when a member's port leaves.
        ip("link add switch address 02:00:00:00:00:05 up type bridge")
        ip("address add 10.0.0.5/24 dev switch")
        program = nodes.Program(directory)
        members = first, *others = [Member(program, address) for address in packaged.SERVERS]
        program.run("cluster", "init", "--data", first.name, *first.flags)
        first.start()
        for member in others:
            member.start("--join", program.run("cluster", "token", "--member", "--data", first.name).strip())

        session = boto3.Session(*program.keys, region_name="us-east-1")
        options = {"endpoint_url": "https://127.0.0.1", "verify": str(directory / "ca.crt")}
        clients = [session.client("s3", config=Config(retries=retries, proxies={}), **options) for retries in RETRIES]
        with packaged.haproxy(directory):
            clients[0].create_bucket(Bucket="photos")
            drop_idle_connections(others[-1], clients[0])
            for fault, member in zip((killed, silent, cut_off_from_its_peers, frozen), itertools.cycle(members)):
                survive(fault, member, clients)
        processes.kill(*(member.process for member in members))


if __name__ == "__main__":
    main()
