"""Runs the checks that run.sh describes, each with servers of its own."""

import functools
import sys
import time

import copies
import servers
import way_back
from harness import processes

CHECKS = {
    "minio": functools.partial(copies.check, servers.minio),
    "seaweedfs": functools.partial(copies.check, servers.seaweedfs),
    "entangle": functools.partial(copies.check, servers.entangle_with_https),
    "way_back": way_back.check,
    "first_changes": way_back.check_first_changes,
}


def main(names):
    if unknown := set(names) - set(CHECKS):
        sys.exit(f"no such check: {', '.join(sorted(unknown))} (checks: {', '.join(CHECKS)})")
    sys.stdout.reconfigure(line_buffering=True)
    for name in names or CHECKS:
        print(f"== {name}")
        began = time.monotonic()
        with processes.workspace() as work:
            CHECKS[name](work)
        print(f"passed in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main(sys.argv[1:])
