"""Runs the loads whose profile guides the optimiser. Called by pgo.sh, with an instrumented binary in NODE_BINARY.

Code that no load reaches is optimised for size. So the loads include large objects, listings and the Raft baseline.
"""

import pathlib
import signal
import sys
import tempfile

import saturation

SECONDS = 3
SMALL = ["--size", "1KiB", "--clients", "256", "--objects", "500"]
LOADS = [
    ["--op", "put", *SMALL],
    ["--op", "put", *SMALL, "--random-keys", "--request-ids"],
    ["--op", "get", *SMALL],
    ["--op", "put", "--size", "1KiB", "--clients", "1"],
    ["--op", "put", "--size", "64KiB", "--clients", "16"],
    ["--op", "put", "--size", "8MiB", "--clients", "4"],
    ["--op", "get", "--size", "8MiB", "--clients", "4", "--objects", "8", "--bucket", "large"],
    ["--op", "list", "--size", "100B", "--clients", "2", "--objects", "2000", "--bucket", "many"],
]


def run(system: type[saturation.Dace], nodes: int, loads: list[list[str]]) -> None:
    with tempfile.TemporaryDirectory(prefix="entangle-pgo-") as folder, system(pathlib.Path(folder), nodes) as store:
        for load in loads:
            store.load(load, SECONDS)
        store.api = "native"
        store.load(LOADS[0], 2 * SECONDS)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    run(saturation.Dace, 3, LOADS)
    run(saturation.Dace, 1, LOADS)
    run(saturation.Raft, 3, LOADS[:1])


if __name__ == "__main__":
    main()
