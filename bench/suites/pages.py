"""Measures listing pages a second on one large bucket at one node of Entangle, MinIO and Garage.

The bucket has 1,000 folders of equal size. One client sends one ListObjectsV2 at a time, and every page is checked for its length.
Filling the buckets takes most of the time; --keep reuses them in the next run.
"""

import argparse
import contextlib
import os
import pathlib
import random
import sys
import time
from collections.abc import Callable, Iterator

import peers
import wan
from harness import processes, signing
from harness.peers import GARAGE, MINIO
from support import rounds, stores, suite

BUCKET, FOLDERS, PAGE = "pages", 1000, 1000
# The load generator names a folder by its run number, in hexadecimal. These all have four digits.
FIRST_RUN = 0x1000
STORES = {"Entangle": peers.Entangle, "MinIO": stores.Minio, "Garage": peers.Garage}
PROGRAMS = {"MinIO": MINIO, "Garage": GARAGE}
Query = dict[str, str]


class Lister(signing.Connection):
    def page(self, parameters: Query) -> bytes:
        reply = self.call("GET", f"/{BUCKET}" + signing.query({"list-type": "2", **parameters}))
        if reply.status != 200:
            raise SystemExit(f"a listing returned {reply.status}: {reply.body[:300]!r}")
        return reply.body


def expect(page: bytes, element: bytes, count: int) -> bytes:
    if page.count(element) != count:
        raise SystemExit(f"a page has {page.count(element)} of {element!r}, not {count}")
    return page


def flat(lister: Lister, _per_folder: int) -> Iterator[bytes]:
    """Walks the whole bucket with continuation tokens, again and again."""
    query: Query = {}
    while True:
        page = expect(lister.page(query), b"<Key>", PAGE)
        token = page.partition(b"<NextContinuationToken>")[2].partition(b"<")[0].decode()
        query = {"continuation-token": token} if token else {}
        yield page


def folders(lister: Lister, _per_folder: int) -> Iterator[bytes]:
    while True:
        yield expect(lister.page({"delimiter": "/"}), b"<CommonPrefixes>", FOLDERS)


def one_folder(lister: Lister, per_folder: int) -> Iterator[bytes]:
    pick = random.Random(1)
    while True:
        query = {"delimiter": "/", "prefix": f"{FIRST_RUN + pick.randrange(FOLDERS):x}/"}
        yield expect(lister.page(query), b"<Key>", min(per_folder, PAGE))


LISTINGS: dict[str, Callable[[Lister, int], Iterator[bytes]]] = {
    "Flat, page after page": flat,
    "Delimiter, the 1,000 folders": folders,
    "Delimiter, inside a random folder": one_folder,
}


def fill(store: peers.Store, per_folder: int) -> None:
    """Writes the folders that the store does not have yet."""
    progress = store.folder / f"filled-{per_folder}"
    for folder in range(int(progress.read_text()) if progress.exists() else 0, FOLDERS):
        flags = ["--op", "get", "--size", "100B", "--clients", "64", "--objects", str(per_folder), "--bucket", BUCKET]
        store.load(flags, run=FIRST_RUN + folder)
        progress.write_text(str(folder + 1))


def measure(store: peers.Store, options: argparse.Namespace) -> rounds.Figures:
    figures = {}
    for row, listing in LISTINGS.items():
        pages = listing(Lister(stores.account(store)), options.objects // FOLDERS)
        next(pages)
        began, count = time.monotonic(), 0
        while time.monotonic() < began + options.seconds:
            next(pages)
            count += 1
        figures[row] = count / (time.monotonic() - began)
    return figures


def show(found: dict[str, rounds.Runs]) -> None:
    others = [name for name in found if name != "Entangle"]
    rows = []
    for row in LISTINGS:
        ratios = [rounds.ratio(found.get("Entangle", {}), found[name], row) for name in others]
        rows.append([row, *(rounds.median(runs, row, ",.1f") for runs in found.values()), *ratios])
    wan.table(sys.stdout, ["Pages a second", *found, *(f"Entangle / {name}" for name in others)], rows)


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, seconds=2)
    parser.add_argument("--objects", type=int, default=1_000_000, help="a multiple of 1,000")
    parser.add_argument("--systems", type=lambda text: text.split(","), default=list(STORES), help=f"some of {','.join(STORES)}")
    parser.add_argument("--rounds", type=int, default=3, help="0 only fills the buckets")
    parser.add_argument("--keep", type=pathlib.Path, metavar="DIR", help="keep the servers' data here, and reuse it")
    options = parser.parse_args()
    if options.objects <= 0 or options.objects % FOLDERS or set(options.systems) - set(STORES):
        parser.error(f"--objects must be a multiple of {FOLDERS}, and the systems are {', '.join(STORES)}")
    return options


def main() -> None:
    options = arguments()
    missing: list[str] = []
    with contextlib.ExitStack() as stack:
        options.folder = options.keep or stack.enter_context(processes.workspace(options.folder))
        running = {name: stack.enter_context(STORES[name](options.folder / name, 1)) for name in options.systems}
        for store in running.values():
            fill(store, options.objects // FOLDERS)
        os.sync()
        print(suite.heading(options, *(PROGRAMS[name] for name in running if name in PROGRAMS)))
        print(f"{options.objects:,} objects. Medians of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.\n")
        show(rounds.alternate(running, options.rounds, lambda name: measure(running[name], options), missing))
    sys.exit("\n".join(missing) or None)


if __name__ == "__main__":
    main()
