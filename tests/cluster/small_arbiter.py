"""An arbiter on a small machine, beside two data centres of one member each.

    PYTHONPATH=tests python3 tests/cluster/small_arbiter.py path/to/entangle [CASE...]

large       The centres store ARBITER_GIB (10) GiB, and the cluster stays healthy. TMPDIR needs twice that space.
inline      Measures the arbiter's state for each million objects of 1 KiB, from ARBITER_OBJECTS (80,000) of them.
no_inline   The same with an inline limit of 0.

Each case runs in namespaces of its own, where the arbiter's data directory is a tmpfs of 2 GiB. The arbiter has the memory budget that it
would choose on a machine with 512 MiB, and its peak resident size must stay below 512 MiB. The kernel does not enforce that size: a cgroup
needs privileges, and resource limits count the address space that the allocator only reserves.
"""

import contextlib
import functools
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from harness import processes
from harness.nodes import Cluster
from harness.polling import eventually

MIB, GIB = 1 << 20, 1 << 30
DISK_BYTES, MEMORY_MIB = 2 * GIB, 512
# Each member has the name of its region.
FIRST, SECOND, ARBITER = "london", "paris", "frankfurt"
BUCKET = "data"
# The sizes, numbers and clients of the objects in each GiB. The inline ones come on top.
GIB_OF_OBJECTS = [(8 * MIB, 112, 4), (256 << 10, 512, 8), (4 << 10, 1000, 16)]
SMALL_BYTES, BATCH = 1024, 2000
ISOLATED = ["unshare", "--map-root-user", "--mount", "--pid", "--mount-proc", "--kill-child"]


class Sites(Cluster):
    def __init__(self, directory: Path, binary: str) -> None:
        super().__init__(directory, binary)
        self.disk = directory / ARBITER
        self.batches = self.peak_disk_bytes = 0

    def form(self) -> None:
        assert os.getpid() == 1, "the mount needs a namespace of its own"
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs", self.disk], check=True)
        self.serve(FIRST, "--bootstrap", "--name", FIRST, "--region", FIRST)
        self.wait_ready(FIRST)
        self.join(SECOND)
        self.join(ARBITER, "--role", "arbiter", "--memory", f"{MEMORY_MIB // 2}MiB")
        self.retry("bucket", "create", BUCKET)
        for name in self.processes:
            eventually(f"{name} reports health", lambda name=name: self.run("status", "--check", "--endpoint", self.url(name)), pause_s=1)

    def join(self, name: str, *flags: str) -> None:
        self.serve(name, "--name", name, "--region", name, "--join", self.token("--member"), *flags)
        self.wait_ready(name)

    def store(self, name: str, size: int, count: int, clients: int, reads: int = 1) -> None:
        """Writes exactly `count` new objects through a member, as a read load does before it begins."""
        self.batches += 1
        objects = ["--bucket", BUCKET, "--run", self.batches, "--size", f"{size}B", "--objects", count]
        load = ["--op", "get", "--clients", clients, "--requests", reads, "--warm-up", 0]
        report = self.json("bench", "--endpoint", self.url(name), *objects, *load)["bench"]
        assert not report["errors"], f"reads of {size} bytes failed at {name}: {report['errors']}"
        self.check()

    def check(self) -> None:
        code = self.processes[ARBITER].poll()
        assert code is None, f"the arbiter exited with code {code}"
        self.peak_disk_bytes = max(self.peak_disk_bytes, shutil.disk_usage(self.disk).used)
        assert self.peak_memory_mib() < MEMORY_MIB, self.usage()
        for name in (FIRST, ARBITER):
            # On busy cores, a member can be suspected for a moment.
            eventually("the cluster is healthy", functools.partial(self.run, "status", "--check", "--endpoint", self.url(name)), 2)

    def peak_memory_mib(self) -> float:
        return processes.resident_mib(self.processes[ARBITER].pid, peak=True)

    def usage(self) -> str:
        return f"the arbiter used up to {self.peak_memory_mib():.0f} MiB of memory and {self.peak_disk_bytes / MIB:.0f} MiB of disk"

    def directories(self) -> str:
        return ", ".join(f"{path.name} {bytes_below(path) / MIB:.0f} MiB" for path in sorted(self.disk.iterdir()) if path.is_dir())

    def tables(self) -> dict[str, int]:
        """The bytes in the files of each table of the arbiter's state."""
        current = self.disk / "state.current"
        state = f"state-{current.read_text().strip()}" if current.exists() else "state"
        return {path.name: bytes_below(path) for path in (self.disk / state / "keyspaces").iterdir()}


def large(sites: Sites) -> str:
    gib = int(os.environ.get("ARBITER_GIB", "10"))
    needed = 2 * gib + 3
    assert shutil.disk_usage(sites.directory).free > needed * GIB, f"{sites.directory} needs {needed} GiB of free space; set TMPDIR"
    for number in range(gib):
        # Clients of the arbiter must not fill it either, with their uploads or through its cache.
        name = (FIRST, SECOND, ARBITER)[number % 3]
        for size, count, clients in GIB_OF_OBJECTS:
            sites.store(name, size, count, clients, reads=count if name == ARBITER else 1)
        print(f"  {number + 1} GiB, the last through {name}: {sites.usage()}", flush=True)
    stored = {name: bytes_below(sites.directory / name / "vault") for name in sites.processes}
    assert min(stored[FIRST], stored[SECOND]) >= gib * GIB and stored[ARBITER] < MIB, f"bytes of large bodies: {stored}"
    return f"each centre holds {gib} GiB"


def inline(sites: Sites) -> str:
    return measure(sites, SMALL_BYTES)


def no_inline(sites: Sites) -> str:
    sites.run("bucket", "inline-limit", "s3://", "0")
    return measure(sites, 0)


def measure(sites: Sites, inline_bytes: int) -> str:
    """Leaves out journals and logs, whose size is bounded.

    A table's newest rows are only in memory and in the log. So its files are divided by the objects that existed when they last grew.
    """
    total = int(os.environ.get("ARBITER_OBJECTS", "80000"))
    empty = sizes = sites.tables()
    flushed: dict[str, int] = {}
    for stored in range(0, total, BATCH):
        sites.store(FIRST, SMALL_BYTES, BATCH, clients=64)
        before, sizes = sizes, sites.tables()
        flushed |= {table: stored + BATCH // 2 for table, size in sizes.items() if size > before[table]}
    for table, objects in sorted(flushed.items()):
        print(f"  table {table}: {sizes[table] - empty[table]:,} bytes for about {objects:,} objects")
    per_object = sum((sizes[table] - empty[table]) / objects for table, objects in flushed.items())
    # An object's hashes alone take more than this.
    assert per_object > inline_bytes + 48, f"{per_object:.0f} bytes for each object: a table was never flushed; raise ARBITER_OBJECTS"
    assert per_object < inline_bytes + SMALL_BYTES, f"{per_object:.0f} bytes for each object are more than its metadata explains"
    return f"{per_object / 1000:.2f} GB of state for each million objects of 1 KiB, from {total:,} objects"


def bytes_below(directory: Path) -> int:
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total


CASES = {"large": large, "inline": inline, "no_inline": no_inline}


def run_case(binary: str, case: str, directory: str) -> None:
    began = time.monotonic()
    with contextlib.closing(Sites(Path(directory), binary)) as sites:
        sites.form()
        try:
            print(f"  {CASES[case](sites)}; {sites.usage()}")
        except (AssertionError, subprocess.CalledProcessError):
            print(sites.run("status", check=False))
            raise
        finally:
            print(f"  after {time.monotonic() - began:.0f} s, the arbiter has: {sites.directories()}", flush=True)


def main(binary: str, *cases: str) -> None:
    failed = []
    for case in cases or CASES:
        print(f"== {case}", flush=True)
        with processes.workspace() as directory:
            if subprocess.run([*ISOLATED, sys.executable, "-B", __file__, "--isolated", binary, case, directory], check=False).returncode:
                processes.print_logs(directory)
                failed.append(case)
    if failed:
        sys.exit(f"FAILED: {' '.join(failed)}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--isolated"]:
        run_case(*sys.argv[2:])
    elif len(sys.argv) < 2 or set(sys.argv[2:]) - set(CASES):
        sys.exit(__doc__)
    else:
        main(*sys.argv[1:])
