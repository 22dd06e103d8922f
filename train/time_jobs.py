"""Times jobs of real applications for `bench/run.sh applications`. Reads a job's name from each line, and prints its seconds."""

import shutil
import sys
import time

from deltalake import DeltaTable
from record_jobs import (
    TABLE,
    Job,
    append_delta,
    back_up,
    publish,
    rclone,
    restic,
    start_repository,
)


def prepare(site: int) -> None:
    append_delta(site)
    start_repository(site)
    publish(120)


def restore(site: int) -> None:
    shutil.rmtree(f"restored{site}", ignore_errors=True)
    restic(site, "restore", "latest", "--target", f"restored{site}")


JOBS: dict[str, Job] = {
    "prepare": prepare,
    "delta-rs: append": append_delta,
    "delta-rs: read the table": lambda _: DeltaTable(TABLE).to_pyarrow_table(),
    "restic: back up": back_up,
    "restic: restore": restore,
    "rclone: upload changes": lambda _: publish(30),
    "rclone: mirror": lambda site: rclone("sync", "node:rclone", f"mirror{site}"),
}

if __name__ == "__main__":
    for line in sys.stdin:
        began = time.monotonic()
        JOBS[line.strip()](int(sys.argv[1]))
        print(time.monotonic() - began, flush=True)
