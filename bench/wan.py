"""An emulated wide-area network, a cluster in it, its load, and tables.

Every system is a class with `start`, `members` and `stop` (see
`Entangle`): others can be measured in the same network under the same load.
"""

import concurrent.futures
import contextlib
import csv
import ctypes
import datetime
import http.client
import itertools
import json
import os
import pathlib
import platform
import re
import shutil
import subprocess
import sys
import threading
import time

from harness import nodes, processes
from harness.polling import eventually

HERE = pathlib.Path(__file__).resolve().parent
COMMAND = "bench/run.sh " + pathlib.Path(sys.argv[0]).stem.replace("_", "-")
BUCKET = "wan"
# Where nodes keep their data: /tmp is often in memory, where a flush costs nothing.
FOLDER = pathlib.Path("/var/tmp")
S3_PORT, ADMIN_PORT, MESH_PORT = 9000, 9600, 9700

# Round trips in milliseconds. GCP: rtt_gcp.csv, which `entangle demo` carries. AWS: rtt_aws.csv of the same origin.
SETS = {
    "gcp3": ("rtt_gcp.csv", ["us-east4", "europe-west2", "asia-northeast1"]),
    "gcp5": ("rtt_gcp.csv", ["us-west1", "us-east4", "europe-west2", "asia-southeast1", "asia-northeast1"]),
    "aws5": ("rtt_aws.csv", ["us-east-1", "us-west-2", "eu-west-1", "eu-central-1", "ap-northeast-1"]),
    "sample": ("rtt_sample.csv", ["us-east", "us-central", "us-west", "eu-west", "ap-northeast"]),
}


def say(text):
    print(text, file=sys.stderr, flush=True)


def measured(system, folder, measure):
    """What `measure` finds at a system, which runs meanwhile; if that fails, says what its nodes said last."""
    try:
        system.start()
        return measure(system)
    except BaseException:
        processes.print_logs(folder)
        raise
    finally:
        system.stop()


@contextlib.contextmanager
def noting_failure(what, missing):
    """One measurement that fails does not cost the tables of the others."""
    try:
        yield
    except (SystemExit, Exception) as error:
        # Without words it is a signal.
        if isinstance(getattr(error, "code", None), int):
            raise
        missing.append(f"NOT MEASURED: {what}: {error}")
        say(missing[-1])


class Unmet(Exception):
    """What this needs and the machine has not."""


def needs(tool):
    """Says all that is missing, and how to get it."""
    missing = []
    if not tool:
        missing.append("the emulator, which bench/run.sh builds; or give the path of one in ENTANGLE_WAN")
    elif not (shutil.which(tool) and os.access(shutil.which(tool), os.X_OK)):
        missing.append(f"the emulator: {tool} is no program; `cargo build --release` in bench/emulator makes it")
    if os.geteuid() != 0:
        missing.append("root, to make network namespaces")
    elif shutil.which("unshare") and subprocess.run(["unshare", "--net", "--mount", "true"], capture_output=True, check=False).returncode:
        missing.append("the right to make network namespaces (a container needs --privileged)")
    if not pathlib.Path("/dev/net/tun").exists():
        missing.append("TUN devices: there is no /dev/net/tun (modprobe tun)")
    if not shutil.which("ip"):
        missing.append("the program `ip` (iproute2)")
    if missing:
        raise Unmet("cannot emulate a wide-area network here; missing:\n  - " + "\n  - ".join(missing))


class Wan:
    """The emulated network: a namespace for each region."""

    def __init__(self, tool, matrix, regions, folder):
        self.tool, self.regions = shutil.which(tool), regions
        self.name = f"ew{os.getpid() % 100_000}"
        self.state = folder / "wan"
        self.state.mkdir()
        self.matrix = {a: {b: matrix[a][b] for b in regions} for a in regions}
        self.file = folder / "matrix.csv"
        with open(self.file, "w", newline="") as out:
            rows = csv.writer(out)
            rows.writerow(["region", *regions])
            rows.writerows([a, *(self.matrix[a][b] for b in regions)] for a in regions)

    def call(self, *arguments, **options):
        command = [self.tool, "--name", self.name, "--state-dir", str(self.state), *map(str, arguments)]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout

    def __enter__(self):
        self.call("up", "--matrix", self.file, "--regions", ",".join(self.regions), "--daemon")
        return self

    def __exit__(self, *_):
        with contextlib.suppress(subprocess.CalledProcessError):
            self.call("down")

    def command(self, region, command):
        return [self.tool, "--name", self.name, "--state-dir", str(self.state), "exec", region, "--", *map(str, command)]

    def address(self, region):
        return f"10.77.{self.regions.index(region) + 1}.1"

    # Where other regions reach it.
    advertised = address

    def local(self, region):
        """Where a region reaches itself."""
        return "127.0.0.1"

    def check(self):
        """Medians of the round trips as they are measured, by pair."""
        rows = csv.DictReader(self.call("check", "--count", 50, "--interval-ms", 20).splitlines())
        return {(row["from"], row["to"]): float(row["p50_ms"]) for row in rows}

    def inside(self, region, act):
        """Does something in a thread that is in the namespace of a region."""
        found = concurrent.futures.Future()

        def enter():
            try:
                with open(f"/run/netns/{self.name}-{region}") as namespace:
                    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0x40000000) != 0:
                        raise OSError(ctypes.get_errno(), "setns")
                found.set_result(act())
            except BaseException as error:
                found.set_exception(error)

        thread = threading.Thread(target=enter)
        thread.start()
        thread.join()
        return found.result()

    def get(self, region, port, path):
        def act():
            connection = http.client.HTTPConnection(self.local(region), port, timeout=5)
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

        return self.inside(region, act)


def at(port):
    """What tells the load generator to load the node beside it."""
    return ["--endpoint", f"http://127.0.0.1:{port}"]


class Entangle:
    """A cluster with a node in each region."""

    to_load = at(S3_PORT)
    # The mode to set, or None for the default. Off, so that leases and homes are only those that a measurement sets.
    autopilot = "off"

    def __init__(self, wan, binary, folder, options):
        self.wan, self.folder, self.options = wan, folder, options
        self.binary = binary
        self.processes = {}
        # The command that a node runs under, by its name.
        self.launchers = {}
        self.environment = processes.environment(nodes.credentials())
        if options.flush_ms:
            self.environment["ENTANGLE_FLUSH_DELAY_MS"] = str(options.flush_ms)

    def ask(self, region, *command):
        """Runs a command of the program to its end beside a node."""
        done = subprocess.run(
            self.wan.command(region, [self.binary, *command]),
            env=self.environment,
            cwd=self.folder,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise SystemExit(f"entangle {' '.join(map(str, command))} in {region}: {done.stderr}")
        return done.stdout.strip()

    def region_of(self, namespace: str) -> str:
        """The region that the node in a namespace declares."""
        return namespace

    def role_flags(self, namespace: str) -> list[str]:
        """Flags of `cluster add` for the node in a namespace."""
        return []

    def serve(self, name, region, *arguments):
        command = self.launchers.get(name, []) + nodes.serve_command(self.binary, self.folder / name, "--region", self.region_of(region), *arguments)
        self.processes[name] = processes.spawn(self.folder / f"{name}.log", self.wan.command(region, command), self.environment)

    def start(self):
        first = self.wan.regions[0]
        for region in self.wan.regions:
            mesh = ["--mesh", f"{self.wan.address(region)}:{MESH_PORT}", "--mesh-advertise", f"{self.wan.advertised(region)}:{MESH_PORT}"]
            where = [*mesh, "--s3", f"127.0.0.1:{S3_PORT}", "--admin", f"127.0.0.1:{ADMIN_PORT}"]
            if region == first:
                self.ask(first, "cluster", "init", "--data", first, "--name", first, "--region", self.region_of(first), "--mesh", mesh[-1])
                self.serve(region, region, *where)
                self.until_ready(region)
                continue
            token = self.ask(first, "cluster", "token", "--data", first)
            self.serve(region, region, "--name", region, "--join", token, *where)
            eventually(f"{region} has joined", lambda region=region: self.wan.get(region, ADMIN_PORT, "/healthz"))
            # How a node is reached takes a moment to get about.
            eventually(f"{region} is a member", lambda region=region: self.add(first, region))
            self.until_ready(region)
        if self.autopilot:
            self.ask(first, "autopilot", "mode", self.autopilot)
        if self.options.faults:
            self.ask(first, "cluster", "faults", self.options.faults)
        if self.options.leases:
            bench(self, first, "put", objects=1, requests=1, warm_up=0)()
            self.ask(first, "cluster", "zone", f"s3://{BUCKET}", "--leases", self.options.leases)

    def add(self, first, region):
        try:
            self.ask(first, "cluster", "add", region, *self.role_flags(region))
        except SystemExit as refused:
            say(f"  again: {refused}".rstrip())
            time.sleep(0.5)
            return False
        return True

    def until_ready(self, region):
        eventually(f"{region} is ready", lambda: self.wan.get(region, ADMIN_PORT, "/readyz")[0] == 200)

    def metrics(self, region):
        text = self.wan.get(region, ADMIN_PORT, "/metrics")[1]
        return {name: float(value) for name, value in re.findall(r"^([a-z_]+) ([0-9.e+]+)$", text, re.MULTILINE)}

    def stop(self):
        processes.stop(*self.processes.values())


class LoadFailed(SystemExit):
    """The load generator has no report: not one request succeeded, as a rule."""


def bench(system, region, op, to=None, log=None, **options):
    """Starts the load generator beside a node; a handle that gives its report."""
    arguments = ["bench", "--json", *(to or system.to_load), "--bucket", BUCKET, "--op", op]
    for name, value in options.items():
        arguments += ["--" + name.replace("_", "-"), value]
    if log:
        arguments += ["--log", log]
    process = subprocess.Popen(
        system.wan.command(region, [system.binary, *arguments]),
        env=system.environment,
        stdout=subprocess.PIPE,
        text=True,
    )

    def finish():
        output, _ = process.communicate()
        if process.returncode:
            raise LoadFailed(f"the load in {region} failed: {output}")
        return json.loads(output)["bench"]

    return finish


def everywhere(system, op, log=None, **options):
    """The same load in every region at once; the reports by region."""
    running = {
        region: bench(system, region, op, log=log and system.options.out / f"{log}-{region}.csv", **options)
        for region in system.wan.regions
    }
    # All come to their end, also where one fails.
    with concurrent.futures.ThreadPoolExecutor(len(running)) as waits:
        reports = {region: waits.submit(finish) for region, finish in running.items()}
    return {region: report.result() for region, report in reports.items()}


def nearest(trips, region, regions, size):
    """The round trip to the nearest others that make a quorum of this size with a region."""
    return sorted(trips(region, other) for other in regions if other != region)[size - 2]


def limits(wan, measured, faults, leases):
    n = len(wan.regions)
    majority, fast = n // 2 + 1, max(n // 2 + 1, n // 2 + faults)
    size = n if leases else fast
    by_matrix = lambda a, b: (wan.matrix[a][b] + wan.matrix[b][a]) / 2

    def limit(trips, region):
        """The round trip to a fast quorum, or the longest trip through two members of the best echo quorum."""
        around = lambda a, b: (trips(region, a) + trips(a, b) + trips(b, region)) / 2
        others = [other for other in wan.regions if other != region]
        quorums = itertools.combinations(others, majority - 1) if fast > majority and not leases else []
        echoes = [max(around(a, b) for a, b in itertools.combinations(quorum, 2)) for quorum in quorums]
        return min([nearest(trips, region, wan.regions, size), *echoes])

    found = {}
    for region in wan.regions:
        found[region] = {
            "majority_ms": nearest(by_matrix, region, wan.regions, majority),
            "limit_ms": limit(by_matrix, region),
            "limit_measured_ms": limit(lambda a, b: measured[a, b], region),
        }
    return found


def table(out, head, rows):
    print("| " + " | ".join(head) + " |", file=out)
    print("| " + " | ".join(["---"] + ["---:"] * (len(head) - 1)) + " |", file=out)
    for row in rows:
        print("| " + " | ".join(map(str, row)) + " |", file=out)
    print(file=out)


def ms(us):
    return f"{us / 1000:.1f}"


def matrix(name):
    places = [HERE / name, HERE.parent / "crates/entangle/src/commands/demo" / name]
    path = next((place for place in places if place.exists()), None)
    if not path:
        raise SystemExit(f"{name} is not there")
    lines = [line for line in path.read_text().splitlines() if line and not line.startswith("#")]
    return {row.pop("region"): {to: float(trip) for to, trip in row.items()} for row in csv.DictReader(lines)}


def machine():
    commit = subprocess.run(["git", "describe", "--always", "--dirty"], capture_output=True, text=True, cwd=HERE, check=False).stdout.strip()
    cpu = "unknown CPU"
    with contextlib.suppress(OSError, AttributeError):
        cpu = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text()).group(1)
    return {
        "date": str(datetime.date.today()),
        "commit": commit or "unknown",
        "cores": os.cpu_count(),
        "cpu": cpu,
        "system": f"{platform.system()} {platform.release()}",
        "load": [round(load, 1) for load in os.getloadavg()],
        "command": " ".join([COMMAND, *sys.argv[1:]]),
    }


def file_system(folder):
    said = subprocess.run(["df", "--output=fstype", folder], capture_output=True, text=True, check=False).stdout.split()
    return f"Data on {said[-1] if said else 'an unknown file system'}"


def version(program):
    """What a program says that it is, without its list of features."""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    return said.splitlines()[0].split(" [")[0].replace(" Version:", "")


def heading(report):
    """When, where and how something was measured."""
    beside = "".join(f" {peer}." for peer in report.get("peers", []))
    return (
        f"{report['date']}, commit {report['commit']}, {report['cores']} cores ({report['cpu']}), {report['system']},\n"
        f"load average {report['load'][0]} at the start.{beside} `{report['command'].strip()}`\n"
    )
