"""Runs the commands of the runbooks and guides from their Markdown, and checks their sample output.

    NODE_BINARY=... OLD_BINARY=... PYTHONPATH=tests python3 tests/manual/follow.py [PAGE...]

A page is named by its path below docs/, which selects all its scenarios. PAGE#HEADING selects the one that begins at that heading.
OLD_BINARY is the last release, for the runbook of a failed upgrade. Each scenario runs in
namespaces of its own, without a route to any other host. Needs unshare, ip, curl, jq, openssl, systemd-creds, the AWS CLI, minio and mc.
CONTRIBUTING.md says how to write a page for this test.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import guides
import runbooks
from blocks import DOCS, page_of, read_part
from harness import processes
from machines import Machines
from reader import Reader

SCENARIOS = runbooks.SCENARIOS | guides.SCENARIOS
ISOLATED = ["unshare", "--map-root-user", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]


def main(pages: list[str]) -> None:
    written = {str(path.relative_to(DOCS)) for path in DOCS.glob("runbooks/*.md")} - runbooks.ON_DEBIAN_HOSTS
    if unknown := (written | set(pages)) - set(SCENARIOS):
        sys.exit(f"no scenario for {', '.join(sorted(unknown))}")
    chosen = [name for name in SCENARIOS if not pages or name in pages or page_of(name) in pages]
    failed = []
    for name in chosen:
        print(f"== {name}", flush=True)
        with tempfile.TemporaryDirectory(prefix="entangle-") as directory:
            if subprocess.run([*ISOLATED, sys.executable, "-B", __file__, "--isolated", name, directory], check=False).returncode:
                processes.print_logs(Path(directory))
                failed.append(name)
    if failed:
        sys.exit(f"FAILED: {' '.join(failed)}")
    print(f"scenarios that work as written: {len(chosen)}")


def follow(name: str, directory: str) -> None:
    assert os.getpid() == 1, "a scenario changes mounts and addresses, so it needs its own namespaces"
    with contextlib.closing(Machines(Path(directory).resolve())) as machines:
        reader = Reader(page_of(name), read_part(name, SCENARIOS), machines)
        SCENARIOS[name](reader, machines)
        reader.finish()
    if reader.differences:
        sys.exit("\n".join(reader.differences))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--isolated"]:
        follow(*sys.argv[2:])
    else:
        main(sys.argv[1:])
