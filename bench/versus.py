"""Measures consensus against consensus: the same load from every region of one emulated wide-area network, at one system after the other.

`systems.py` says what is measured.
"""

import argparse
import contextlib
import csv
import itertools
import json
import os
import pathlib
import shutil
import signal
import statistics
import sys
import tempfile
import time

from harness import nodes, peers
from harness.polling import eventually

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import wan as regions  # noqa: E402
from loopback import Loopback  # noqa: E402
from systems import SYSTEMS, Dace, best_leader  # noqa: E402

FIVE_KEYS = {"objects": 5, "pick": "uniform", "shared": True}
# Milliseconds between two writes of one key.
CONTENDED = {f"five keys at {ms} ms": ms for ms in (200, 50, 10)}
# By name: what every region does at once. All have objects of their own, or share so many. `together`: requests a second of all regions.
LOADS = {
    "writes": ("put", {}),
    "reads": ("get", {"objects": 20}),
    # As many as the most below: what the machine adds without any contention.
    "own keys": ("put", {"together": 500}),
    "zipf": ("update", {"objects": 1000, "pick": "zipf", "shared": True, "together": 200}),
    **{name: ("update", {**FIVE_KEYS, "together": 5000 / ms}) for name, ms in CONTENDED.items()},
    "reads of five keys": ("get=90,update=10", {**FIVE_KEYS, "together": 150}),
}
AT_HOME = ", at home"
# Where the time of a write goes, by the metrics of its coordinator (docs/metrics.md): percent of the writes, and ms in the mean.
STEPS = {
    "slow path %": ("writes_slow_path", 100),
    "waited for stability %": ("writes_unstable", 100),
    **{step: (f"write_{step}_microseconds", 0.001) for step in ("propose", "quorum", "commit", "stability", "ack")},
}
SHARES = {"slow_path": "slow path %", "unstable": "waited for stability %", "forwarded": "forwarded %"}
SWEEP, KILL = "sweep", "kill"
EVERYTHING = [*LOADS, SWEEP, KILL]
# Unless loads are named, each system gets those that tell something new of it: to a leader it is all the same which keys are written.
HOTTEST = list(CONTENDED)[-1]
USUAL = {
    "dace": EVERYTHING,
    "dace-f2": ["writes", "zipf", HOTTEST, KILL],
    "dace-leases": ["writes", "reads", "reads of five keys", SWEEP, KILL],
    "raft": ["writes", "reads", HOTTEST, "reads of five keys", SWEEP, KILL],
    "raft-worst": ["writes"],
    "etcd": ["writes", "reads", "zipf", HOTTEST, "reads of five keys", SWEEP, KILL],
}
# Writes a second that every region asks for, step by step.
SWEEP_RATES = [40, 160, 320, 640, 1280]
# Seconds before a node is killed, and after it; requests a second of every region meanwhile.
BEFORE, AFTER, KILL_RATE = 2, 6, 20
# Of the time line through the kill.
STEP_MS = 100


def load(system, name, options):
    """The reports of one load, by region."""
    op, details = LOADS[name]
    details = {**details, "clients": 32, "rate": options.rate, "size": "1KiB", "warm_up": 1, "seconds": options.seconds}
    if together := details.pop("together", None):
        details |= {"clients": 128, "rate": together / len(system.wan.regions)}
    if details.pop("shared", False):
        # The first one writes the objects that all find there.
        details["run"] = time.time_ns() // 1000
        regions.bench(system, system.wan.regions[0], "get", objects=details["objects"], run=details["run"], clients=64, requests=1, warm_up=0)()
    counted = lambda: {region: system.metrics(region) if isinstance(system, Dace) else {} for region in system.wan.regions}
    before, reports, after = counted(), regions.everywhere(system, op, log="load", **details), counted()
    for region, report in reports.items():
        rose = lambda name: after[region].get(f"entangle_{name}_total", 0) - before[region].get(f"entangle_{name}_total", 0)
        report["counts"] = {name: rose(f"writes_{name}") for name in ("coordinated", *SHARES)}
        if writes := rose("writes_coordinated"):
            report["steps"] = {step: rose(metric) * scale / writes for step, (metric, scale) in STEPS.items()}
            report["steps"]["a flush"] = rose("journal_flush_microseconds") / rose("journal_flushes") / 1000
        log = options.out / f"load-{region}.csv"
        report["took_us"] = sorted(ended - due for due, ended in answered(log) if due >= details["warm_up"] * 1e6)
        log.unlink()
    return reports


def answered(log, or_failed=False):
    """When each request was due that was answered as it should be (`or_failed`: every one), and when it ended, in microseconds."""
    with open(log) as lines:
        return [(int(row["due_us"]), int(row["ended_us"])) for row in csv.DictReader(lines) if or_failed or row["status"] == "200"]


def failed(reports):
    return sum(sum(report["errors"].values()) for report in reports)


def sweep(system, options):
    """Ever more writes from all regions at once: what is asked for, what is done, and how long it takes, until it is no longer done."""
    steps = []
    for rate in SWEEP_RATES:
        details = {"clients": 512, "rate": rate, "size": "1KiB", "warm_up": 2, "seconds": max(4, options.seconds / 3)}
        try:
            reports = regions.everywhere(system, "put", **details).values()
        except regions.LoadFailed as refused:
            regions.say(f"  too much: {refused}")
            break
        per_second = sum(report["per_second"] for report in reports)
        p50, p99 = (statistics.mean(report[name] for report in reports) / 1000 for name in ("p50_us", "p99_us"))
        steps.append({"asked_per_second": rate * len(reports), "per_second": per_second, "p50_ms": p50, "p99_ms": p99, "failed": failed(reports)})
        if per_second < 0.9 * rate * len(reports):
            break
    eventually("all regions write again", lambda: all_write(system), 30)
    return steps


def all_write(system):
    with contextlib.suppress(regions.LoadFailed):
        return regions.everywhere(system, "put", clients=1, requests=1, warm_up=0)


def fail_over(system, victim, options):
    """Kills a node while all others are written to: how long each of them gives no answer, and its slowest write, in ms."""
    left = [region for region in system.wan.regions if region != victim]
    logs = {region: options.out / f"{system.wan.name}-{region}.csv" for region in left}
    details = {"clients": 256, "rate": KILL_RATE, "size": "1KiB", "warm_up": 0, "seconds": BEFORE + AFTER}
    running = [regions.bench(system, region, "put", log=logs[region], **details) for region in left]
    time.sleep(BEFORE)
    system.processes[victim].kill()
    reports = [finish() for finish in running]
    ended = {region: sorted(end for _, end in answered(log)) for region, log in logs.items()}
    # A stray answer splits a gap, and shortens nobody else's wait.
    slowest = {region: max(end - due for due, end in answered(log, or_failed=True)) / 1000 for region, log in logs.items()}
    for log in logs.values():
        log.unlink()
    # A halt that outlasts the load counts, too.
    gaps = {region: max(b - a for a, b in itertools.pairwise([*ends, (BEFORE + AFTER) * 1e6])) / 1000 for region, ends in ended.items()}
    answers = {region: per_step(ends) for region, ends in ended.items()}
    return {"victim": victim, "gap_ms": gaps, "slowest_ms": slowest, "failed": failed(reports), "step_ms": STEP_MS, "answers": answers}


def per_step(ended):
    """How many requests were answered in each step of the time line."""
    counts = [0] * ((BEFORE + AFTER) * 1000 // STEP_MS)
    for end in ended:
        step = end // 1000 // STEP_MS
        if step < len(counts):
            counts[step] += 1
    return counts


def measure(system, loads, options):
    found = {name: load(system, name, options) for name in loads if name in LOADS}
    if type(system) is Dace and (shared := [name for name in loads if name == "zipf" or name in CONTENDED]):
        home = best_leader(system.wan)
        system.ask(home, "cluster", "zone", f"s3://{regions.BUCKET}", "--home", home)
        found |= {name + AT_HOME: load(system, name, options) for name in shared}
        system.ask(home, "cluster", "zone", f"s3://{regions.BUCKET}", "--home", "nobody")
    if SWEEP in loads:
        found[SWEEP] = sweep(system, options)
    return {"leader": system.leader, "loads": found}


def measure_system(kind, wan, binary, folder, options, missing):
    """All loads at one cluster, and each kill at a new one: what came before would have a say in it."""

    def at_new(act):
        with tempfile.TemporaryDirectory(dir=folder) as place:
            place = pathlib.Path(place)
            return regions.measured(SYSTEMS[kind](wan, binary, place, options), place, act)

    loads = [name for name in options.loads or USUAL.get(kind, [KILL]) if options.wan or name in ("writes", "reads", KILL)]
    found = at_new(lambda system: measure(system, loads, options))
    if KILL in loads:
        hub = found["leader"] or best_leader(wan)
        for victim in [hub, *(region for region in wan.regions if region != hub and kind == "dace")]:
            with regions.noting_failure(f"{kind} without {victim}", missing):
                killed = at_new(lambda system: fail_over(system, victim, options))
                found["loads"].setdefault(KILL, []).append(killed)
    return found


def show_contention(out, result, limit):
    """A row for each load of writes and system, all regions together."""
    rows = []
    mean = lambda reports: statistics.mean(report["mean_us"] for report in reports.values())
    for load_name, (name, one), where in itertools.product(["own keys", "zipf", *CONTENDED], result["systems"].items(), ["", AT_HOME]):
        if not (of := one["loads"].get(load_name + where)):
            continue
        alone, count = one["loads"].get("writes"), lambda what: sum(report["counts"][what] for report in of.values())
        row = [f"{load_name}: `{name}`{where}", limit, regions.ms(mean(of)), f"{mean(of) / mean(alone):.2f}" if alone else ""]
        took = sorted(us for report in of.values() for us in report["took_us"])
        row += [regions.ms(took[len(took) * permille // 1000]) for permille in (990, 999)] + [regions.ms(took[-1])]
        # The course of a write is known only where it was not forwarded.
        whole = lambda share: count("coordinated") + count("forwarded") * (share == "forwarded")
        row += [f"{100 * count(share) / whole(share):.0f}" if whole(share) else "" for share in SHARES]
        rows.append([*row, sum(report["requests"] for report in of.values()), failed(of.values())])
    if rows:
        head = ["contention", "limit", "mean", "times alone", "p99", "p99.9", "slowest", *SHARES.values(), "requests", "failed"]
        regions.table(out, head, rows)


def show(out, result):
    """Tables of one network."""
    places, systems = list(result["limits"]), result["systems"]
    print(f"### {result['set']}\n", file=out)
    limit = f"{statistics.mean(one['limit_ms'] for one in result['limits'].values()):.1f}"
    led = [f"`{name}` in {one['leader']}" for name, one in systems.items() if one["leader"]]
    print("Milliseconds, p50 / p99; the limit is the round trip to the nearest majority." + (f" Leaders: {', '.join(led)}." if led else "") + "\n", file=out)
    for load_name in dict.fromkeys(name for one in systems.values() for name in one["loads"] if name.startswith(("writes", "reads"))):
        by = {name: one["loads"][load_name] for name, one in systems.items() if load_name in one["loads"]}
        if load_name.startswith("reads"):
            # Without the writes among them.
            by = {name: {place: one | one["by_op"]["get"] for place, one in of.items()} for name, of in by.items()}
        rows = []
        for place in places:
            figures = [f"{regions.ms(of[place]['p50_us'])} / {regions.ms(of[place]['p99_us'])}" for of in by.values()]
            rows.append([place, f"{result['limits'][place]['limit_ms']:.1f}", *figures])
        mean = lambda of: statistics.mean(of[place]["p50_us"] for place in places)
        rows.append(["*mean of p50*", limit])
        rows[-1] += [regions.ms(mean(of)) for of in by.values()]
        if "dace" in by:
            rows.append(["*times `dace`*", "", *(f"{mean(of) / mean(by['dace']):.2f}" for of in by.values())])
        if load_name == "writes":
            is_near = lambda of, place: of[place]["p50_us"] / 1000 <= 1.05 * result["limits"][place]["limit_ms"] + 5
            rows.append(["*regions within 1.05 x limit + 5*", "", *(sum(is_near(of, place) for place in places) for of in by.values())])
        rows.append(["*mean*", "", *(regions.ms(statistics.mean(of[place]["mean_us"] for place in places)) for of in by.values())])
        rows.append(["*highest p99.9*", "", *(regions.ms(max(of[place]["p999_us"] for place in places)) for of in by.values())])
        rows.append(["*requests*", "", *(sum(of[place]["requests"] for place in places) for of in by.values())])
        if any(failures := [failed(of.values()) for of in by.values()]):
            rows.append(["*failed*", "", *failures])
        regions.table(out, [load_name, "limit", *(f"`{name}`" for name in by)], rows)
        steps = {place: one["steps"] for place, one in by.get("dace", {}).items() if "steps" in one}
        if steps and not load_name.startswith("reads"):
            rows = [[place, *(f"{figure:.1f}" for figure in one.values())] for place, one in steps.items()]
            regions.table(out, [f"{load_name}: steps of `dace`", *STEPS, "a flush"], rows)
            for name in (name for name in ("raft", "etcd") if name in by):
                place = systems[name]["leader"]
                later = regions.ms(by["dace"][place]["p50_us"] - by[name][place]["p50_us"])
                print(f"Where `{name}` leads, `dace` takes {later} ms longer; two flushes + 3 ms are {2 * steps[place]['a flush'] + 3:.1f}.\n", file=out)
    show_contention(out, result, limit)
    swept = {name: one["loads"][SWEEP] for name, one in systems.items() if SWEEP in one["loads"]}
    if swept:
        step = lambda one: f"{one['per_second']:,.0f}/s, {one['p50_ms']:.0f} / {one['p99_ms']:.0f}" + f", {one['failed']} failed" * bool(one["failed"])
        rows = []
        for number, rate in enumerate(SWEEP_RATES):
            rows.append([f"{rate * len(places):,}/s", limit, *(step(steps[number]) if number < len(steps) else "too much" for steps in swept.values())])
        regions.table(out, ["writes asked for in all regions together", "limit", *(f"`{name}`" for name in swept)], rows)
    rows = []
    for name, one in systems.items():
        for kill in one["loads"].get(KILL, []):
            halt = lambda place: f"{kill['gap_ms'][place]:.0f} / {kill['slowest_ms'][place]:.0f}" if place != kill["victim"] else "killed"
            rows.append([f"`{name}`", *map(halt, places), kill["failed"]])
    if rows:
        limits = ["limit of a write, before", *(f"{result['limits'][place]['limit_ms']:.1f}" for place in places), ""]
        regions.table(out, ["a kill: longest gap / slowest write", *places, "failed"], [limits, *rows])


def arguments():
    parser = argparse.ArgumentParser(prog=regions.COMMAND, description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sets", nargs="*", default=list(regions.SETS), help=f"which networks: {', '.join(regions.SETS)}")
    parser.add_argument("--systems", type=lambda text: text.split(","), default=list(USUAL), help=f"some of {','.join(SYSTEMS)}")
    parser.add_argument("--loads", type=lambda text: text.split(","), help="some of " + ",".join(EVERYTHING))
    parser.add_argument("--wan", metavar="PROGRAM", default=os.environ.get("ENTANGLE_WAN"), help="the emulator")
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    parser.add_argument("--rate", type=float, default=5, help="writes or reads a second of every region, at low load")
    parser.add_argument("--flush-ms", type=int, default=0, help="delay every flush of Entangle by so much")
    parser.add_argument("--folder", type=pathlib.Path, metavar="DIR", default=regions.FOLDER, help="where the nodes keep their data: on the disk that is to be measured")
    parser.add_argument("--out", type=pathlib.Path, metavar="DIR", help="keep tables and JSON here")
    options = parser.parse_args()
    for named, known in ((options.sets, regions.SETS), (options.systems, SYSTEMS), (options.loads or [], EVERYTHING)):
        if unknown := set(named) - set(known):
            parser.error(f"there is no {', '.join(unknown)}; choose from {', '.join(known)}")
    return options


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = arguments()
    try:
        regions.needs(options.wan)
    except regions.Unmet as unmet:
        regions.say(f"SKIPPED: etcd and the higher loads; the rest is delayed by this process, less exactly. The emulator {unmet}")
        options.wan = None
    if not (options.wan and peers.ETCD.exists()):
        options.systems = [name for name in options.systems if name != "etcd"]
    binary = nodes.default_binary()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="entangle-versus-", dir=options.folder))
    options.out = (options.out or folder / "out").resolve()
    options.out.mkdir(parents=True, exist_ok=True)
    report = {**regions.machine(), "results": []}
    report["peers"] = [regions.file_system(folder)] + ["Distances emulated on the loopback"] * (not options.wan)
    if "etcd" in options.systems:
        report["peers"].append(regions.version(peers.ETCD))
    missing = []
    try:
        for name in options.sets:
            file, places = regions.SETS[name]
            result = {"set": name, "systems": {}}
            report["results"].append(result)
            for kind in options.systems:
                if kind == "dace-f2" and len(places) < 5:
                    continue
                regions.say(f"-- {name}: {kind}")
                place = folder / f"{name}-{kind}"
                place.mkdir()
                with regions.Wan(options.wan, regions.matrix(file), places, place) if options.wan else Loopback(regions.matrix(file), places) as wan:
                    if "limits" not in result:
                        result["limits"] = regions.limits(wan, wan.check(), 1, None)
                    with regions.noting_failure(f"{kind} in {name}", missing):
                        result["systems"][kind] = measure_system(kind, wan, binary, place, options, missing)
                shutil.rmtree(place, ignore_errors=True)
                # What was measured stays, whatever becomes of the next one.
                (options.out / "versus.json").write_text(json.dumps(report, indent=1))
        with open(options.out / "versus.md", "w") as out:
            print(regions.heading(report), file=out)
            for result in report["results"]:
                show(out, result)
        # run.sh has said so if matplotlib is missing.
        with contextlib.suppress(ImportError):
            import plots

            plots.draw_all(options.out)
        print((options.out / "versus.md").read_text(), end="")
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
