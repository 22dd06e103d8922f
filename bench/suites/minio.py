"""Measures PUTs and GETs of 1 KiB, 64 KiB and 8 MiB, and ranges of 4 KiB, at one node of Entangle, MinIO and SeaweedFS.

Entangle and MinIO flush a write before they acknowledge it. SeaweedFS 4.18 flushes no write of S3, even with `fs.configure -fsync`,
so it runs twice. For equal durability, its directory has `chattr +S`, which makes each of its file writes synchronous. That needs
a file system such as ext4, and costs more than a shared flush would. Without the attribute, it shows the most that flushes could reach.

Reads come from caches. The ranges are at random offsets of the objects of 8 MiB.
"""

import argparse
import functools
import sys

import peers
import wan
from harness.peers import MINIO, SEAWEEDFS
from harness.polling import eventually
from support import rounds, stores, suite

ENTANGLE = "Entangle"
# Reads come first, so that they do not share the machine with the background work of writes.
LOADS = {row: flags for row, flags in peers.LOADS.items() if row.startswith("GET")}
LOADS["GET 4 KiB of 8 MiB, 4 clients"] = [*LOADS["GET 8 MiB, 4 clients"], "--range", "4KiB"]
LOADS |= {row: flags for row, flags in peers.LOADS.items() if row.startswith("PUT")}
BUCKETS = sorted({flags[flags.index("--bucket") + 1] if "--bucket" in flags else "entangle-bench" for flags in LOADS.values()})
STORES = {ENTANGLE: peers.Entangle, "MinIO": stores.Minio, "SeaweedFS-sync": stores.SynchronousSeaweed, "SeaweedFS-unflushed": stores.Seaweed}


def measure(name: str, options: argparse.Namespace, missing: list[str]) -> rounds.Figures:
    figures: rounds.Figures = {}
    with rounds.local_cluster(STORES[name], 1, options.folder) as store:
        for bucket in BUCKETS:
            # SeaweedFS creates volumes at the first write to a bucket, and fails concurrent writes meanwhile.
            eventually(f"{name} takes a write", functools.partial(store.load, ["--bucket", bucket, "--clients", "1"]))
        for row, flags in LOADS.items():
            with wan.noting_failure(f"{name}, {row}", missing):
                report = store.load(flags, options.seconds, run=peers.RUN if row.startswith("GET") else None)
                figures |= {row: report["per_second"], f"{row} p50": report["p50_us"] / 1000, f"{row} failed": sum(report["errors"].values())}
    return figures


def cell(row: str, runs: rounds.Runs) -> str:
    if not (runs := rounds.having(runs, row)):
        return ""
    failed = rounds.total(runs, f"{row} failed")
    text = f"{rounds.median(runs, row)}/s, {rounds.median(runs, f'{row} p50', ',.2f')} ms"
    return text if failed == "0" else f"{text}, {failed} failed"


def main() -> None:
    parser = suite.parser(__doc__, rounds=3, seconds=2)
    parser.add_argument("--systems", nargs="+", choices=list(STORES)[1:], default=list(STORES)[1:], help="beside Entangle; default: all")
    options = parser.parse_args()
    programs = {MINIO if name == "MinIO" else SEAWEEDFS for name in options.systems}
    print(suite.heading(options, *programs - {SEAWEEDFS}) + (f"{stores.Seaweed.version()}." if SEAWEEDFS in programs else ""))
    print(f"Throughput and p50, medians of {options.rounds} rounds of {options.seconds:g} s. Ratios of throughput are per round.\n")
    missing: list[str] = []
    found = rounds.alternate([ENTANGLE, *options.systems], options.rounds, functools.partial(measure, options=options, missing=missing), missing)
    wan.table(sys.stdout, ["one node", *found], [[row, *(cell(row, runs) for runs in found.values())] for row in LOADS])
    ours, others = found.get(ENTANGLE, {}), [name for name in found if name != ENTANGLE]
    ratios = [[row, *(rounds.ratio(ours, found[name], row) for name in others)] for row in LOADS]
    wan.table(sys.stdout, ["Entangle divided by", *others], ratios)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
