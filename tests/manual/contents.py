"""The objects, access keys and backups that the examples assume."""

import random
import re
import secrets

from harness.polling import until
from machines import Machines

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
    key = machines.directory / "backup.key"
    if not key.exists():
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
    machines.retry("backup", "--to", "repository", "--key-file", key)


def schedule_backups(machines: Machines) -> None:
    """Stands in for the production guide's service, which has an access key of its own."""
    back_up(machines)
    secret = machines.path("operator", "/etc/entangle/backup/backup.secret")
    secret.parent.mkdir(parents=True)
    secret.write_text(add_key(machines, "backup", "--admin")[1])
    command = f'ENTANGLE_ACCESS_KEY=backup ENTANGLE_SECRET_KEY_FILE={secret} "$BUILD" backup --to repository --key-file backup.key > backup.log'
    (machines.directory / "entangle-backup.service").write_text(command)
