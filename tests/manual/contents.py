"""The objects, access keys and backups that the examples assume."""

import random
import re

from harness.polling import until
from machines import Machines

KIT = "entangle-kit.txt"
PHOTOS = {"/photos/2026/cat.jpg": 40_000, "/photos/2026/dog.jpg": 300_000, "/photos/2026/fox.jpg": 500_000, "/photos/index.txt": 200}


def body(target: str) -> bytes:
    return random.Random(target).randbytes(PHOTOS.get(target, 200_000))


def store_photos(machines: Machines) -> None:
    machines.retry("bucket", "create", "photos")
    for target in PHOTOS:
        machines.s3("PUT", target, body(target))


def check_photos(machines: Machines) -> None:
    for target in PHOTOS:
        assert machines.s3("GET", target) == body(target), f"{target} has changed"


def fill_a_segment(machines: Machines, name: str) -> None:
    """For segments of 256 entries. Returns once that member knows of an archived one."""
    for number in range(530):
        machines.s3("PUT", "/photos/counter", str(number).encode())
    archived = re.compile(r"[1-9]\d* ledger entries")
    until("a segment is archived", lambda: archived.search(machines.run("ledger", "retention", "--endpoint", machines.url(name))), pause_s=2)


def add_key(machines: Machines, name: str, *flags: str) -> tuple[str, str]:
    return name, machines.json("keys", "add", name, *flags)["secret_key"]


def back_up(machines: Machines) -> None:
    """Schedules backups as the production guide does, writes the recovery kit, and waits for a backup."""
    machines.retry("backup", "schedule", "set", "--to", machines.directory / "repository", "--shared-directory", "--every", "1d")
    # Writing a kit starts a backup, which must not run into the scenario's fault.
    machines.run("kit", "write", KIT)
    machines.run("backup", "schedule", "run", "--wait")
