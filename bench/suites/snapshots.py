"""Measures snapshots, forks, rollbacks and seals of one large bucket at one node.

Exits with 3 if a snapshot, fork or rollback of the large bucket takes more than twice its time on the empty one, plus 100 ms.
"""

import argparse
import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import wan
from harness import nodes, processes, signing
from harness.polling import until
from support import suite

EMPTY, LARGE, ALIAS = "empty", "large", "large--read-s3alias"
BODY_BYTES, TRANSACTION_PUTS, WRITERS = 100, 128, 4
# The load generator reads objects by number. Its keys end with that number, in so many digits.
DIGITS = 9


class Connection:
    """Sends signed requests to the node."""

    def __init__(self, account: signing.Account) -> None:
        self.connection = signing.Connection(account)

    def send(self, method: str, path: str, parameters: dict[str, str] | None = None, body: bytes = b"") -> bytes:
        while True:
            status, result, _ = self.connection.call(method, path + signing.query(parameters or {}), body)
            if status < 300:
                return result
            if b"SlowDown" not in result:
                raise SystemExit(f"{method} {path} returned {status}: {result[:300]!r}")
            time.sleep(0.05)

    def change(self, bucket: str, **change: Any) -> float:
        """Changes the history of a bucket, and returns the milliseconds that it took."""
        began = time.monotonic()
        self.send("POST", f"/_entangle/v1/snapshots/{bucket}", body=json.dumps(change).encode())
        return (time.monotonic() - began) * 1000

    def wait(self, bucket: str, is_done: Callable[[dict[str, Any]], bool]) -> float:
        """Waits for a state of the bucket's history, and returns the seconds that it took."""
        began = time.monotonic()
        path = f"/_entangle/v1/snapshots/{bucket}"
        until(f"the background work on {bucket} ends", lambda: is_done(json.loads(self.send("GET", path))), 600, pause_s=0.05)
        return time.monotonic() - began


class Benchmark:
    """One node with an empty bucket and a large one."""

    def __init__(self, program: nodes.Program, account: signing.Account, options: argparse.Namespace) -> None:
        self.program, self.account, self.options = program, account, options
        # The load generator writes one object, whose key shows how it names them.
        self.gets(LARGE, objects=1, seconds=0.01)
        node = Connection(account)
        node.send("PUT", f"/{EMPTY}")
        self.prefix = element(node.send("GET", f"/{LARGE}", {"list-type": "2"}), b"Key")[:-DIGITS]

    def write(self, numbers: range, letter: str) -> None:
        """Writes objects in transactions, which is the cheapest way."""

        def share(writer: int) -> None:
            node, text = Connection(self.account), letter * BODY_BYTES
            for start in range(writer * TRANSACTION_PUTS, len(numbers), WRITERS * TRANSACTION_PUTS):
                keys = (f"{self.prefix}{number:0{DIGITS}}" for number in numbers[start : start + TRANSACTION_PUTS])
                puts = [{"put": {"bucket": LARGE, "key": key, "text": text}} for key in keys]
                node.send("POST", "/_entangle/v1/txn", body=json.dumps({"operations": puts}).encode())

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(share, range(WRITERS)))

    def changes(self, bucket: str) -> dict[str, float]:
        """The median milliseconds of each change. Every rollback of the large bucket undoes a thousand writes."""
        found: dict[str, list[float]] = {"Snapshot": [], "Fork": [], "Rollback": [], "Background": []}
        for number in range(self.options.rounds):
            node, at = Connection(self.account), {"snapshot": f"round-{number}"}
            found["Snapshot"].append(node.change(bucket, create={"name": at["snapshot"]}))
            found["Fork"].append(node.change(f"{bucket}-fork-{number}", fork={"source": bucket, "at": at}))
            if bucket == LARGE:
                self.write(range(0, self.options.objects, max(1, self.options.objects // 1000)), "r")
            found["Rollback"].append(node.change(bucket, rollback={"at": at}))
            found["Background"].append(1000 * node.wait(bucket, lambda history: history["base"] is None))
        return {name: statistics.median(times) for name, times in found.items()}

    def reads(self, state: str) -> list[list[str]]:
        """Compares the snapshot with the live bucket, in turn."""
        rows = []
        measures: dict[str, Callable[[str], float]] = {"GETs": self.gets, "Listing pages": self.pages}
        for name, measure in measures.items():
            pairs = [(measure(LARGE), measure(ALIAS)) for _ in range(self.options.rounds)]
            live, snapshot = (statistics.median(side) for side in zip(*pairs, strict=True))
            ratio = statistics.median(one / other for one, other in pairs)
            rows.append([f"{name}, {state}", f"{live:,.0f}", f"{snapshot:,.0f}", f"{ratio:.2f}"])
        return rows

    def gets(self, bucket: str, objects: int = 0, seconds: float = 0) -> float:
        flags = {"bucket": bucket, "objects": objects or self.options.objects, "seconds": seconds or self.options.seconds}
        flags |= {"op": "get", "run": 1, "size": BODY_BYTES, "clients": 16, "endpoint": self.account.url}
        report = self.program.json("bench", *(f"--{name}={value}" for name, value in flags.items()))["bench"]
        if report["errors"]:
            raise SystemExit(f"reads of {bucket} failed: {report['errors']}")
        return float(report["per_second"])

    def pages(self, bucket: str) -> float:
        node, began, count, token = Connection(self.account), time.monotonic(), 0, ""
        while time.monotonic() < began + self.options.seconds:
            page = node.send("GET", f"/{bucket}", {"list-type": "2"} | ({"continuation-token": token} if token else {}))
            count, token = count + 1, element(page, b"NextContinuationToken")
            if page.count(b"<Key>") != 1000:
                raise SystemExit(f"a page of {bucket} has {page.count(b'<Key>')} keys")
        return count / (time.monotonic() - began)

    def seal(self) -> float:
        def is_sealed(history: dict[str, Any]) -> bool:
            proof = next(snapshot for snapshot in history["snapshots"] if snapshot["name"] == "read")["seal"]["proof"]
            if proof and proof["objects"] != self.options.objects:
                raise SystemExit(f"the seal counts {proof['objects']} objects")
            return bool(proof)

        node = Connection(self.account)
        return node.change(LARGE, seal={"name": "read"}) / 1000 + node.wait(LARGE, is_sealed)


def element(document: bytes, name: bytes) -> str:
    return document.partition(b"<" + name + b">")[2].partition(b"<")[0].decode()


def measure(benchmark: Benchmark, objects: int) -> bool:
    """Prints the tables, and returns whether the limits hold."""
    empty = benchmark.changes(EMPTY)
    began = time.monotonic()
    benchmark.write(range(objects), "a")
    wan.say(f"-- filled in {time.monotonic() - began:.0f} s")
    os.sync()
    Connection(benchmark.account).change(LARGE, create={"name": "read"})
    reads = benchmark.reads("nothing changed")
    benchmark.write(range(0, objects, 10), "b")
    reads += benchmark.reads("a tenth overwritten")
    wan.say("-- sealing")
    seal_s = benchmark.seal()
    wan.say("-- snapshots, forks and rollbacks")
    large = benchmark.changes(LARGE)

    limits = {name: 2 * empty[name] + 100 for name in ("Snapshot", "Fork", "Rollback")}
    rows = [[name, f"{empty[name]:.1f}", f"{large[name]:.1f}", f"{limit:.1f}"] for name, limit in limits.items()]
    wan.table(sys.stdout, ["ms", "Empty bucket", f"{objects:,} objects", "Limit"], rows)
    wan.table(sys.stdout, ["A second", "Live bucket", "Snapshot", "Time, snapshot / live"], reads)
    print(f"Sealing took {seal_s:.1f} s. The background work of a rollback took {large['Background'] / 1000:.1f} s.")
    return all(large[name] <= limit for name, limit in limits.items())


def main() -> None:
    parser = suite.parser(__doc__, rounds=5, seconds=2)
    parser.add_argument("--objects", type=int, default=1_000_000, help="a multiple of 1,000")
    options = parser.parse_args()
    if options.objects <= 0 or options.objects % 1000 or options.rounds <= 0:
        parser.error("--objects must be a positive multiple of 1,000, and --rounds positive")
    print(suite.heading(options))
    print(f"One node, objects of {BODY_BYTES} bytes, medians of {options.rounds} rounds.\n")
    with processes.workspace(options.folder) as folder:
        program = nodes.Program(folder)
        with program.node("data", "--log", "warn") as node:
            passes = measure(Benchmark(program, node.account, options), options.objects)
    sys.exit(0 if passes else 3)


if __name__ == "__main__":
    main()
