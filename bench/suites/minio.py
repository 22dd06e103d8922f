"""Measures PUT and GET of small objects at one Entangle node and at one MinIO server, both with default durability."""

import argparse
import functools
import sys

import peers
import wan
from harness.peers import MINIO
from support import rounds, stores, suite

LOADS = {row: flags for row, flags in peers.LOADS.items() if "KiB" in row}
STORES = {"Entangle": peers.Entangle, "MinIO": stores.Minio}


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    figures = {}
    with rounds.local_cluster(STORES[name], 1, options.folder) as store:
        for row, flags in LOADS.items():
            report = store.load(flags, options.seconds)
            figures[row] = report["per_second"]
            figures |= {f"{row} p50": report["p50_us"] / 1000, f"{row} failed": sum(report["errors"].values())}
    return figures


def cell(row: str, runs: rounds.Runs) -> str:
    failed = rounds.total(runs, f"{row} failed")
    text = f"{rounds.median(runs, row)}/s, {rounds.median(runs, f'{row} p50', ',.2f')} ms"
    return text if failed == "0" else f"{text}, {failed} failed"


def main() -> None:
    parser = suite.parser(__doc__, rounds=3, seconds=2)
    options = parser.parse_args()
    print(suite.heading(options, MINIO))
    print(f"Throughput and p50, medians of {options.rounds} rounds of {options.seconds:g} s. Ratios of throughput are per round.\n")
    missing: list[str] = []
    found = rounds.alternate(STORES, options.rounds, functools.partial(measure, options=options), missing)
    rows = []
    for row in LOADS:
        rows.append([row, *(cell(row, runs) for runs in found.values()), rounds.ratio(found.get("Entangle", {}), found.get("MinIO"), row)])
    wan.table(sys.stdout, ["one node", *found, "Entangle / MinIO"], rows)
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
