"""The applications that are recorded, and what each of three sites does with them.

A job runs in a process of its own. Its working directory is shared by the application, and its environment names the endpoint and the key.
"""

import asyncio
import itertools
import logging
import os
import random
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import duckdb
import pyarrow
import s3fs
from deltalake import CommitProperties, DeltaTable, write_deltalake
from pyiceberg.catalog.sql import SqlCatalog
from slatedb.uniffi import DbBuilder, ObjectStore

# A job gets its site.
Job = Callable[[int], object]


class Client(NamedTuple):
    """Repeats a job, with a pause after each run."""

    site: int
    pause_s: float
    job: Job


class Application(NamedTuple):
    """Its bucket has its name."""

    prepare: Job
    clients: list[Client]


TABLE = "s3://delta/events"
RETRIES = CommitProperties(max_commit_retries=200)
SAMPLES = 200
# Counts within one process.
numbers = itertools.count(1)


def run(*command: str, **variables: str) -> None:
    subprocess.run(command, env=os.environ | variables, check=True, stdout=subprocess.DEVNULL)


def endpoint() -> str:
    return os.environ["AWS_ENDPOINT_URL"]


def change_files(tree: str, count: int) -> None:
    for number in random.sample(range(120), count):
        file = Path(tree, ["pages", "images", "styles"][number % 3], str(number))
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(random.randbytes(random.randrange(500, 20_000)))


def rows(site: int) -> Any:
    return pyarrow.table({"site": [site] * 100, "value": [random.random() for _ in range(100)]})


def files() -> Any:
    """A file system that has cached nothing."""
    return s3fs.S3FileSystem(endpoint_url=endpoint(), skip_instance_cache=True)


def restic(site: int, *arguments: str) -> None:
    options = ["--repo", f"s3:{endpoint()}/restic", "--cache-dir", f"cache{site}", "--retry-lock", "1m", "--quiet"]
    run("restic", *options, *arguments, RESTIC_PASSWORD="test")


def back_up(site: int) -> None:
    change_files(f"host{site}", 20)
    restic(site, "backup", "--host", f"host{site}", f"host{site}")


def start_repository(site: int) -> None:
    restic(site, "init")
    back_up(site)


def rclone(*arguments: str) -> None:
    settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": endpoint(), "ENV_AUTH": "true"}
    run("rclone", "--config", os.devnull, "--quiet", *arguments, **{f"RCLONE_CONFIG_NODE_{name}": value for name, value in settings.items()})


def publish(count: int) -> None:
    change_files("site", count)
    rclone("sync", "site", "node:rclone")


def append_delta(site: int) -> None:
    write_deltalake(TABLE, rows(site), mode="append", configuration={"delta.checkpointInterval": "10"}, commit_properties=RETRIES)


def s5cmd(*arguments: str) -> None:
    run("s5cmd", "--endpoint-url", endpoint(), "--numworkers", "4", *arguments)


def ship_logs(site: int) -> None:
    number, spool = next(numbers), Path(f"spool{site}")
    spool.mkdir(exist_ok=True)
    for service in range(random.randrange(3, 12)):
        (spool / f"{number}-{service}.log").write_bytes(random.randbytes(5000))
    s5cmd("mv", f"{spool}/", f"s3://s5cmd/logs/site{site}/")


def search_logs(site: int) -> None:
    s5cmd("cp", "s3://s5cmd/logs/site0/1-*", f"found{site}/")
    shutil.rmtree(f"found{site}")


async def ingest(count: int) -> None:
    """Opens the database, and waits for each write to be durable."""
    database = await DbBuilder("db", ObjectStore.resolve("s3://slatedb")).build()
    for _ in range(count):
        await (await database.put(random.randbytes(8), random.randbytes(500))).await_durable()
    await database.shutdown()


def ingest_in_turn(_: int) -> None:
    """A new writer fences the one before it, so a site skips its turn while another writes."""
    try:
        os.mkdir("writing")
    except FileExistsError:
        return
    asyncio.run(ingest(random.randrange(200, 400)))
    os.rmdir("writing")


def iceberg() -> Any:
    logging.getLogger("pyiceberg").setLevel(logging.ERROR)
    settings = {"s3.endpoint": endpoint(), "s3.region": os.environ["AWS_REGION"], "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"}
    return SqlCatalog("lake", uri="sqlite:///catalog.db?timeout=60", warehouse="s3://iceberg/lake", **settings)


def create_iceberg(site: int) -> None:
    catalog, settings = iceberg(), {"commit.retry.num-retries": "100", "commit.manifest-merge.enabled": "true", "commit.manifest.min-count-to-merge": "8"}
    catalog.create_namespace("shop")
    catalog.create_table("shop.orders", rows(site).schema, properties=settings).append(rows(site))


def query(statement: str) -> None:
    with duckdb.connect(config={"autoinstall_known_extensions": "false", "autoload_known_extensions": "false"}) as connection:
        connection.register_filesystem(files())
        connection.execute(f"SET enable_progress_bar = false; {statement}").fetchall()


def extract(number: int) -> None:
    source = "SELECT range AS id, range % 6 AS shop, random() AS value FROM range(3000)"
    query(f"COPY ({source}) TO 's3://duckdb/raw/{number}' (FORMAT parquet, PARTITION_BY shop, OVERWRITE_OR_IGNORE)")
    Path("extracted.new").write_text(str(number))
    Path("extracted.new").replace("extracted")


def aggregate(_: int) -> None:
    number = int(Path("extracted").read_text())
    source = f"SELECT shop, sum(value) AS total FROM 's3://duckdb/raw/{number}/*/*.parquet' GROUP BY shop"
    query(f"COPY ({source}) TO 's3://duckdb/totals/{number % 8}.parquet'")


def start_pipeline(site: int) -> None:
    extract(0)
    aggregate(site)


def train(site: int) -> None:
    """Reads batches of samples, and then replaces the site's checkpoint."""
    store = files()
    samples = store.ls("s3fs/samples")
    for _ in range(6):
        store.cat(random.sample(samples, 8))
    store.pipe({f"s3fs/checkpoints/site{site}/{part}": random.randbytes(20_000) for part in range(4)})


def add_samples(count: int) -> None:
    files().pipe({f"s3fs/samples/{number}": random.randbytes(3000) for number in random.sample(range(SAMPLES), count)})


APPLICATIONS = {
    "restic": Application(
        start_repository,
        [
            *(Client(site, 30, back_up) for site in range(3)),
            Client(0, 100, lambda site: restic(site, "forget", "--keep-last", "3", "--prune")),
            Client(1, 70, lambda site: restic(site, "check", "--read-data")),
            Client(2, 50, lambda site: restic(site, "restore", "latest", "--target", "restored")),
        ],
    ),
    "rclone": Application(
        lambda _: publish(120),
        [
            Client(0, 25, lambda _: publish(30)),
            Client(1, 15, lambda _: rclone("sync", "node:rclone", "mirror1")),
            Client(2, 40, lambda _: rclone("sync", "node:rclone", "mirror2")),
        ],
    ),
    "delta": Application(
        append_delta,
        [
            Client(0, 3, append_delta),
            Client(1, 6, append_delta),
            Client(2, 10, lambda _: DeltaTable(TABLE).to_pyarrow_table()),
            Client(0, 45, lambda _: DeltaTable(TABLE).optimize.compact(commit_properties=RETRIES)),
        ],
    ),
    "s5cmd": Application(
        ship_logs,
        [Client(0, 3, ship_logs), Client(1, 5, ship_logs), Client(2, 8, ship_logs), Client(2, 30, search_logs)],
    ),
    "slatedb": Application(lambda _: asyncio.run(ingest(1)), [Client(0, 8, ingest_in_turn), Client(1, 12, ingest_in_turn)]),
    "iceberg": Application(
        create_iceberg,
        [
            Client(0, 8, lambda site: iceberg().load_table("shop.orders").append(rows(site))),
            Client(1, 15, lambda site: iceberg().load_table("shop.orders").append(rows(site))),
            Client(2, 20, lambda _: iceberg().load_table("shop.orders").scan(row_filter="site = 1").to_arrow()),
        ],
    ),
    "duckdb": Application(
        start_pipeline,
        [
            Client(0, 15, lambda _: extract(next(numbers))),
            Client(1, 15, aggregate),
            Client(2, 12, lambda _: query("SELECT shop, sum(total) FROM 's3://duckdb/totals/*.parquet' GROUP BY shop")),
        ],
    ),
    "s3fs": Application(lambda _: add_samples(SAMPLES), [Client(0, 10, train), Client(1, 18, train), Client(2, 40, lambda _: add_samples(20))]),
}
