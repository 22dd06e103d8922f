"""Three nodes of each system on this machine, one after the other, under as much load as they take.

Every request is one operation on 1 KiB; the clients are spread over the nodes, and each waits for its answer before it asks again.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile

import peers
import wan
from harness.nodes import default_binary
from harness.peers import ETCD, GARAGE, etcd_command

NODES = 3
WARM_UP_SECONDS = {"put": 2, "get": 0.5}
# Steps of the write path, by how the names of the threads begin that do them.
STEPS = {
    "accept, ack, links": ("tokio",),
    "propose, commit, apply": ("loop",),
    "journal": ("journal",),
    "seal": ("seal",),
    "state store": ("fjall",),
}


class Dace(peers.Entangle):
    name, apis = "dace", ["native", "s3"]

    def slow_down(self, flush_ms):
        self.variables = {**self.variables, "ENTANGLE_FLUSH_DELAY_MS": str(flush_ms)}

    def holds_lease(self, port):
        zones = json.loads(self.ask("cluster", "zones", "--json", "--endpoint", f"http://127.0.0.1:{port}"))["zones"]
        return any(zone["held"] for zone in zones)


class Raft(Dace):
    name, apis = "raft", ["native"]
    variables = {"ENTANGLE_ENGINE": "raft"}


class Garage(peers.Garage):
    name, apis = "garage", ["s3"]
    # It waits for no flush.
    slow_down = None


class Etcd(peers.Store):
    name, apis, api = "etcd", ["etcd"], "etcd"
    under = []

    def slow_down(self, flush_ms):
        # Only these calls stop at the tracer, which is no parent: signals and accounts are etcd's own.
        self.under = ["strace", "-D", "-f", "--seccomp-bpf", "-o", os.devnull, "-e", "trace=fdatasync"]
        self.under += ["-e", f"inject=fdatasync:delay_exit={flush_ms * 1000}"]

    def start(self):
        url = lambda at: f"http://127.0.0.1:{self.ports[at]}"
        members = {f"n{at}": url(self.nodes + at) for at in range(self.nodes)}
        for at in range(self.nodes):
            self.run(at, [*self.under, *etcd_command(f"n{at}", self.folder / str(at), url(at), members)])


SYSTEMS = {system.name: system for system in (Dace, Raft, Etcd, Garage)}


def processor_us(store):
    """What all nodes have used so far: in all, and by step."""
    used = collections.Counter()

    def read(stat):
        name, fields = stat.read_text().split("(", 1)[1].rsplit(")", 1)
        return name, sum(map(int, fields.split()[11:13])) * 1e6 / os.sysconf("SC_CLK_TCK")

    for process in store.processes:
        used["all"] += read(pathlib.Path(f"/proc/{process.pid}/stat"))[1]
        for stat in pathlib.Path(f"/proc/{process.pid}/task").glob("*/stat"):
            # A thread may have ended.
            with contextlib.suppress(OSError):
                name, us = read(stat)
                used.update({step: us for step, threads in STEPS.items() if name.startswith(threads)})
    return used


def load(store, api, op, options, under=(), flags=(), requests=None):
    """Measures so many requests, or else for `options.seconds`."""
    command = [default_binary(), "bench", "--json", "--api", api, "--op", op, "--size", "1KiB", "--objects", 500]
    command += ["--clients", options.clients, "--warm-up", 0, *flags]
    for at in range(store.nodes):
        command += ["--at", f"here=http://127.0.0.1:{store.ports[at]}"]
    run = lambda *words: subprocess.run(list(map(str, words)), env=peers.ENVIRONMENT | peers.CREDENTIALS, stdout=subprocess.PIPE, check=True)
    # A load of its own warms up and writes what is read, so that the processor time is that of the requests that count.
    run(*command, "--seconds", WARM_UP_SECONDS[op], "--run", 1 if op == "put" else 2)
    before = processor_us(store)
    extent = ["--requests", requests] if requests else ["--seconds", options.seconds]
    done = run(*under, *command, *extent, "--run", 3 if op == "put" else 2)
    report = json.loads(done.stdout)["bench"]
    found = {name: report[name] for name in ("per_second", "p50_us", "p99_us")}
    found |= {"failed": sum(report["errors"].values()), "generator": report["generator"]["cpu_us_per_request"]}
    return found | {step: us / max(1, report["requests"]) for step, us in (processor_us(store) - before).items()}


def measure(system, api, flush_ms, options):
    """Writes, and then reads, at a fresh cluster: the title of a table, the row, and its figures."""
    with tempfile.TemporaryDirectory(prefix="entangle-saturation-", dir=options.folder) as folder:
        store = system(pathlib.Path(folder), NODES)
        if flush_ms:
            store.slow_down(flush_ms)
        row = system.name if api == system.name else f"{system.name}, {api}"
        with store:
            # What the one before has left unwritten is not this one's to wait for.
            os.sync()
            if flush_ms:
                yield f"writes, every flush + {flush_ms} ms", row, load(store, api, "put", options)
                return
            under = []
            if options.perf and row == "dace, native":
                nodes = ",".join(str(process.pid) for process in store.processes)
                under = ["perf", "record", "-q", "-F", 499, "--call-graph", "dwarf,16384", "-o", options.perf, "-p", nodes, "--"]
            yield "writes", row, load(store, api, "put", options, under)
            if api != "native":
                yield "reads", row, load(store, api, "get", options)
            if row == "dace, s3":
                store.ask("cluster", "zone", "s3://entangle-bench", "--leases", "everyone", *store.remote)
                peers.until("every node holds the lease", lambda: all(map(store.holds_lease, store.ports[:NODES])))
                yield "reads", f"{row}, leases", load(store, api, "get", options)


def show(found):
    median = lambda runs, name: statistics.median(run.get(name, 0) for run in runs)
    for title, rows in found.items():
        steps = list(STEPS) if title.startswith("writes") else []
        lines = []
        for row, runs in rows.items():
            rates = [run["per_second"] for run in runs]
            line = [row, f"{statistics.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"]
            line += [f"{statistics.median(rates) / median(rows[peer], 'per_second'):.2f}" if peer in rows else "" for peer in ("etcd", "garage, s3")]
            line += [f"{os.cpu_count() * 1e6 / (median(runs, 'generator') + median(runs, 'all')):,.0f}"]
            line += [wan.ms(median(runs, "p50_us")), wan.ms(median(runs, "p99_us")), sum(run["failed"] for run in runs)]
            line += [f"{median(runs, name):.0f}" for name in ("generator", "all")]
            lines.append(line + [f"{median(runs, step):.0f}" if "journal" in runs[0] else "" for step in steps])
        wan.table(sys.stdout, [title, "a second", "times etcd", "times Garage", "limit of the cores", "p50 ms", "p99 ms", "failed", "µs: generator", "µs: nodes", *steps], lines)


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(prog=wan.COMMAND, description=__doc__)
    parser.add_argument("--systems", type=lambda text: text.split(","), default=list(SYSTEMS), help=f"some of {','.join(SYSTEMS)}")
    parser.add_argument("--clients", type=int, default=256)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    parser.add_argument("--flush-ms", type=int, default=5, help="measure once more with every flush so much longer; 0: do not")
    parser.add_argument("--perf", metavar="FILE", help="let `perf record` write a profile of the native writes there")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", default=wan.FOLDER, help="where the nodes keep their data")
    parser.add_argument("--out", type=pathlib.Path, metavar="DIR", help="keep JSON here")
    options = parser.parse_args()
    if unknown := set(options.systems) - set(SYSTEMS):
        parser.error(f"no such system: {', '.join(unknown)}; there are {', '.join(SYSTEMS)}")
    # tools.sh has said why one is missing.
    programs = {"etcd": ETCD, "garage": GARAGE}
    options.systems = [name for name in options.systems if name not in programs or shutil.which(programs[name])]
    if not shutil.which("strace"):
        wan.say("SKIPPED: etcd with slow flushes, which needs strace")
        Etcd.slow_down = None
    turns = [(SYSTEMS[name], api, 0) for name in options.systems for api in SYSTEMS[name].apis]
    turns += [(system, api, options.flush_ms) for system, api, _ in turns if options.flush_ms and system.slow_down]
    report = {**wan.machine(), "results": {}}
    report["peers"] = [wan.file_system(options.folder), *(wan.version(programs[name]) for name in programs if name in options.systems)]
    missing = []
    for number in range(options.rounds):
        for system, api, flush_ms in turns[:: -1 if number % 2 else 1]:
            with wan.noting_failure(f"{system.name} in round {number + 1}", missing):
                for title, row, figures in measure(system, api, flush_ms, options):
                    wan.say(f"  {title}: {row}: {figures['per_second']:,.0f}/s")
                    report["results"].setdefault(title, {}).setdefault(row, []).append(figures)
    print(wan.heading(report))
    print(f"{options.clients} clients, medians of {options.rounds} runs; µs are processor time for a request, of all nodes together.\n")
    show(report["results"])
    if options.out:
        options.out.mkdir(parents=True, exist_ok=True)
        (options.out / "saturation.json").write_text(json.dumps(report, indent=1))
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
