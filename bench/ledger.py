"""Measures what the ledger costs, with it and without it in turn, so that what else the machine does falls on both."""

import argparse
import base64
import concurrent.futures
import http.client
import itertools
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import types

from harness.nodes import default_binary
from harness.signing import Account

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))
import peers  # noqa: E402
import saturation  # noqa: E402
import wan as regions  # noqa: E402

SETTINGS = {"on": {}, "off": {"ENTANGLE_BENCH_LEDGER": "off"}}
SET = "gcp3"
# At one machine, by the number of nodes.
CLIENTS = {1: 64, 3: 256}
# What is allowed: percent of throughput and of the median across regions, ms from the answer to the inclusion proof beyond the way.
THROUGHPUT_PERCENT, LATENCY_PERCENT, INCLUDED_MS = 5, 1, 15
# Bytes of receipts, in binary: as designed.
COMMIT_LEN_MAX, INCLUSION_LEN_MAX = 1300, 1600
PROBES = 40


def say(text):
    print(text, file=sys.stderr, flush=True)


def ask(connection, method, path, body=None, **headers):
    """The answer's headers, and when it was there."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, body, Account(connection.port).sign(method, path, headers))
    answer = connection.getresponse()
    said = answer.read()
    if answer.status >= 300:
        raise SystemExit(f"{method} {path} was answered with {answer.status}: {said[:300]}")
    return answer.headers, time.monotonic()


def dial():
    """A connection to the node of this network. It stays in the network that it was made in, whatever thread uses it."""
    connection = http.client.HTTPConnection("127.0.0.1", regions.S3_PORT, timeout=30)
    connection.connect()
    return connection


def probe(wan, region, names):
    """Per write in a region: ms from its answer until its inclusion proof is there, and until it is at any node; the lengths of receipts."""
    nodes = {name: wan.inside(name, dial) for name in names}
    spans, lengths = {"here": [], "anywhere": []}, {"commit": [], "included": []}
    with concurrent.futures.ThreadPoolExecutor(len(names)) as pool:
        for number in range(PROBES):
            path = f"/{regions.BUCKET}/probe-{region}/{number}"
            headers, answered = ask(nodes[region], "PUT", path, b"x" * 1024)
            lengths["commit"].append(len(base64.b64decode(headers["x-entangle-receipt"])))
            proof = f"/_entangle/v1/proof/{headers['x-entangle-order']}"
            asked = {name: pool.submit(ask, node, "GET", proof) for name, node in nodes.items()}
            there = {name: (answer.result()[1] - answered) * 1000 for name, answer in asked.items()}
            spans["here"].append(there[region])
            spans["anywhere"].append(min(there.values()))
            if number % 4 == 0:
                headers, _ = ask(nodes[region], "PUT", path, b"y", x_entangle_wait="included")
                lengths["included"].append(len(base64.b64decode(headers["x-entangle-receipt"])))
            # Somewhere else in the tick of the next block.
            time.sleep(0.013)
    return {where: statistics.median(times) for where, times in spans.items()}, lengths


def throughput(options):
    """Runs at saturation, by the number of nodes and the setting."""
    settings, found = {**SETTINGS, "no receipts": {"ENTANGLE_LEDGER_RECEIPTS": "false"}}, {}
    for number, (nodes, clients) in itertools.product(range(2 * options.rounds + 1), CLIENTS.items()):
        # Which comes first changes.
        for setting in sorted(settings, reverse=number % 2 == 0):
            with tempfile.TemporaryDirectory(prefix="entangle-ledger-", dir=options.folder) as folder:
                store = peers.Entangle(pathlib.Path(folder), nodes)
                store.variables = settings[setting]
                with store:
                    os.sync()
                    run = saturation.load(store, "s3", "put", types.SimpleNamespace(clients=clients, seconds=options.seconds))
            if run["failed"]:
                say(f"  {run['failed']} requests FAILED at {nodes} nodes, {setting}")
            found.setdefault(nodes, {}).setdefault(setting, []).append(run)
    return found


def across(options, folder):
    """Medians of writes in each region, in ms, and with the ledger how soon they are in it."""
    file, names = regions.SETS[SET]
    found = {setting: {region: [] for region in names} for setting in SETTINGS}
    included, ways, lengths = {}, {}, {}
    for number in range(options.rounds):
        for setting in sorted(SETTINGS, reverse=number % 2 == 0):
            place = folder / f"{setting}-{number}"
            place.mkdir()
            of_system = types.SimpleNamespace(flush_ms=0, faults=None, leases=None, out=place)
            with regions.Wan(options.wan, regions.matrix(file), names, place) as wan:
                system = regions.Entangle(wan, default_binary(), place, of_system)
                system.environment |= SETTINGS[setting]
                try:
                    system.start()
                    load = {"clients": 8, "rate": options.rate, "size": "1KiB", "warm_up": 3, "seconds": 2 * options.seconds}
                    for region, report in regions.everywhere(system, "put", **load).items():
                        found[setting][region].append(report["p50_us"] / 1000)
                    if setting == "on" and not included:
                        for region in names:
                            included[region], lengths = probe(wan, region, names)
                            trips = lambda a, b: (wan.matrix[a][b] + wan.matrix[b][a]) / 2
                            ways[region] = regions.nearest(trips, region, names, len(names) // 2 + 1) / 2
                finally:
                    system.stop()
            shutil.rmtree(place, ignore_errors=True)
    medians = {setting: {region: statistics.median(of) for region, of in by.items()} for setting, by in found.items()}
    return {"latency_ms": medians, "included_ms": included, "way_ms": ways, "lengths": lengths}


def judge(report):
    """Rows of what was measured, its bound, and whether it is within."""
    for nodes, runs in report["throughput"].items():
        median = lambda setting, name: statistics.median(run[name] for run in runs[setting])
        figures = lambda setting: f"{median(setting, 'per_second'):,.0f}/s, {median(setting, 'all'):.0f} µs each"
        yield f"1 KiB PUTs of {CLIENTS[nodes]} clients at {nodes} node{'s' * (nodes > 1)}, without", figures("off"), "", True
        for setting, what in (("on", "... with the ledger"), ("no receipts", "... with the ledger, without receipts in answers")):
            # Round by round: the speed of a shared machine drifts.
            shares = sorted(100 - 100 * run["per_second"] / off["per_second"] for run, off in zip(runs[setting], runs["off"], strict=True))
            less = statistics.median(shares)
            said = f"{figures(setting)}: {less:.0f} % less ({shares[0]:.0f} to {shares[-1]:.0f})"
            yield what, said, f"{THROUGHPUT_PERCENT} % less" * (setting == "on"), setting != "on" or less <= THROUGHPUT_PERCENT
    if across := report.get("across"):
        for region, without in across["latency_ms"]["off"].items():
            latency = across["latency_ms"]["on"][region]
            more = (latency - without) / without * 100
            yield f"median of a write in {region}, without", f"{without:.2f} ms", "", True
            yield "... with the ledger", f"{latency:.2f} ms ({more:+.2f} %)", f"{LATENCY_PERCENT} % more", more <= LATENCY_PERCENT
            # Whoever decided a write has told nobody yet when it answers: the first signature of another member is a way from there, and here after two.
            for where, ways in (("anywhere", 1), ("here", 2)):
                included, bound = across["included_ms"][region][where], ways * across["way_ms"][region] + INCLUDED_MS
                rule = f"{'a way' if ways == 1 else 'a round trip'} + {INCLUDED_MS} ms = {bound:.1f} ms"
                yield f"... from the answer to the inclusion proof {where}", f"{included:.1f} ms", rule, included <= bound
        for name, bound in (("commit", COMMIT_LEN_MAX), ("included", INCLUSION_LEN_MAX)):
            longest = max(across["lengths"][name])
            yield f"receipt, {name}, in binary", f"{longest} bytes", f"{bound} bytes", longest <= bound
    flushed = report["flushed"]
    yield "flushed before it is answered (strace)", flushed or "not looked at: no strace", "every write", True


def main():
    parser = argparse.ArgumentParser(prog=regions.COMMAND, description=__doc__)
    parser.add_argument("--wan", default=os.environ.get("ENTANGLE_WAN"), metavar="PROGRAM", help="the emulator; '': leave the regions out")
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="how often both are measured")
    parser.add_argument("--rate", type=float, default=5, help="requests a second of every region")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", help="where nodes keep their data: on the disk that is to be measured")
    parser.add_argument("--out", type=pathlib.Path, metavar="DIR", help="keep the table and JSON here")
    options = parser.parse_args()
    if options.wan != "":
        try:
            regions.needs(options.wan)
        except regions.Unmet as unmet:
            raise SystemExit(f"ledger: {unmet}") from None
    binary = default_binary()
    report = regions.machine()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="entangle-ledger-", dir=options.folder))
    try:
        say("-- flushes")
        flush = subprocess.run([sys.executable, "-B", HERE.parent / "tests/ledger/flush.py", binary], capture_output=True, text=True, check=False)
        if flush.returncode not in (0, 77):
            raise SystemExit(f"flushes: {flush.stderr}")
        report["flushed"] = flush.stdout.strip()
        say("-- one machine")
        report["throughput"] = throughput(options)
        if options.wan:
            say(f"-- regions ({SET})")
            report["across"] = across(options, folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    rows = list(judge(report))
    lines = [regions.heading(report), "| | measured | bound | |", "| --- | ---: | ---: | --- |"]
    lines += [f"| {what} | {value} | {bound} | {'' if not bound else 'pass' if passes else 'FAIL'} |" for what, value, bound, passes in rows]
    print("\n".join(lines))
    if options.out:
        options.out.mkdir(parents=True, exist_ok=True)
        (options.out / "ledger.md").write_text("\n".join(lines) + "\n")
        (options.out / "ledger.json").write_text(json.dumps(report, indent=1))
    sys.exit(0 if all(passes for *_, passes in rows) else 3)


if __name__ == "__main__":
    main()
