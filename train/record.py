"""Runs three applications at three sites, and turns the nodes' access logs into traces. Called by record.sh."""

import collections.abc
import concurrent.futures
import datetime
import functools
import json
import os
import pathlib
import random
import subprocess
import sys
import time

import pyarrow
from deltalake import CommitProperties, DeltaTable, write_deltalake

SECONDS = 360
WORK, OUT, NODES = pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2]), sys.argv[3:]
ACCESS_KEY, SECRET_KEY = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
TABLE = "s3://delta/events"
RETRIES = CommitProperties(max_commit_retries=200)
Job = collections.abc.Callable[[], object]


def change_files(tree: pathlib.Path, count: int) -> None:
    for number in random.sample(range(120), count):
        file = tree / ["pages", "images", "styles"][number % 3] / str(number)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(random.randbytes(random.randrange(500, 20_000)))


def restic(site: int, *arguments: str) -> None:
    options = ["--repo", f"s3:{NODES[site]}/restic", "--cache-dir", str(WORK / f"cache{site}"), "--retry-lock", "1m", "--quiet"]
    subprocess.run(["restic", *options, *arguments], env=os.environ | {"RESTIC_PASSWORD": "test"}, check=True, stdout=subprocess.DEVNULL)


def back_up(site: int) -> None:
    change_files(WORK / f"host{site}", 20)
    restic(site, "backup", "--host", f"host{site}", str(WORK / f"host{site}"))


def rclone(site: int, *arguments: str) -> None:
    settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": NODES[site], "ACCESS_KEY_ID": ACCESS_KEY, "SECRET_ACCESS_KEY": SECRET_KEY}
    environment = os.environ | {f"RCLONE_CONFIG_NODE_{name}": value for name, value in settings.items()}
    subprocess.run(["rclone", "--config", os.devnull, "--quiet", *arguments], env=environment, check=True)


def publish(count: int) -> None:
    change_files(WORK / "site", count)
    rclone(0, "sync", str(WORK / "site"), "node:rclone")


def storage(site: int) -> dict[str, str]:
    keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    return keys | {"AWS_ENDPOINT_URL": NODES[site], "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}


def append(site: int) -> None:
    rows = pyarrow.table({"site": [site] * 100, "value": [random.random() for _ in range(100)]})
    settings = {"delta.checkpointInterval": "10"}
    write_deltalake(TABLE, rows, mode="append", configuration=settings, storage_options=storage(site), commit_properties=RETRIES)


def repeat(end: float, pause: float, job: Job) -> None:
    """Runs a job until `end`, with pauses that vary by a fifth."""
    wait = random.uniform(0, pause)
    while time.monotonic() + wait < end:
        time.sleep(wait)
        job()
        wait = pause * random.uniform(0.8, 1.2)


def convert(began_ms: int) -> None:
    """Writes a file for each bucket. A key becomes its directory and a number; a listing has no key."""
    requests = collections.defaultdict(list)
    for site in range(len(NODES)):
        for line in (WORK / f"n{site}.access").read_text().splitlines():
            entry = json.loads(line)
            at_ms = round(datetime.datetime.fromisoformat(entry["time"]).timestamp() * 1000) - began_ms
            is_listing = (entry["operation"] or "").startswith("ListObjects")
            if 0 <= at_ms < SECONDS * 1000 and (entry["key"] or is_listing):
                kind = "list" if is_listing else "read" if entry["method"] in ("GET", "HEAD") else "write"
                requests[entry["bucket"]].append((at_ms, site, kind, entry["key"] or ""))
    for bucket, found in requests.items():
        numbers: dict[str, int] = {}
        lines = ["ms,site,kind,directory,key"]
        for at_ms, site, kind, key in sorted(found):
            lines.append(f"{at_ms},{site},{kind},{key[: key.rfind('/') + 1]},{numbers.setdefault(key, len(numbers))}")
        (OUT / f"{bucket}.csv").write_text("\n".join(lines) + "\n")


def main() -> None:
    restic(0, "init")
    rclone(0, "mkdir", "node:rclone")
    rclone(0, "mkdir", "node:delta")
    back_up(0)
    publish(120)
    append(0)
    jobs: list[tuple[float, Job]] = [
        *((30, functools.partial(back_up, site)) for site in range(3)),
        (100, lambda: restic(0, "forget", "--keep-last", "3", "--prune")),
        (70, lambda: restic(1, "check", "--read-data")),
        (50, lambda: restic(2, "restore", "latest", "--target", str(WORK / "restored"))),
        (25, lambda: publish(30)),
        (15, lambda: rclone(1, "sync", "node:rclone", str(WORK / "mirror1"))),
        (40, lambda: rclone(2, "sync", "node:rclone", str(WORK / "mirror2"))),
        (3, lambda: append(0)),
        (6, lambda: append(1)),
        (10, lambda: DeltaTable(TABLE, storage_options=storage(2)).to_pyarrow_table()),
        (45, lambda: DeltaTable(TABLE, storage_options=storage(0)).optimize.compact(commit_properties=RETRIES)),
    ]
    began_ms, end = round(time.time() * 1000), time.monotonic() + SECONDS
    with concurrent.futures.ThreadPoolExecutor(len(jobs)) as pool:
        for running in [pool.submit(repeat, end, pause, job) for pause, job in jobs]:
            running.result()
    convert(began_ms)


if __name__ == "__main__":
    main()
