"""DuckDB on Parquet files through s3fs: the way that needs no extension to be downloaded."""

import os
import subprocess

import duckdb

from place import equal, files, node

ROWS = 2_000_000


def database(number, **options):
    """A database in memory that reaches the store through a node."""
    place = files(number, **options)
    connection = duckdb.connect(config={"autoinstall_known_extensions": "false", "autoload_known_extensions": "false"})
    connection.register_filesystem(place)
    return connection, place


def bytes_got(place):
    """Counts what is fetched through a file system from now on."""
    counted = [0]
    place.connect()
    place.s3.meta.events.register("after-call.s3.GetObject", lambda parsed, **_: counted.append(parsed.get("ContentLength", 0)))
    return counted


def check_predicates(bucket):
    """What is written at one node is queried at another, which sends only the ranges that matter."""
    source = f"SELECT range AS id, range % 7 AS day, hash(range) AS value FROM range({ROWS})"
    connection, _ = database(0)
    connection.execute(f"COPY ({source}) TO 's3://{bucket}/all.parquet' (FORMAT parquet, ROW_GROUP_SIZE 100000)")

    connection, place = database(1, default_block_size=64 * 1024)
    size = place.info(f"{bucket}/all.parquet")["size"]
    counted = bytes_got(place)
    found = connection.execute(f"SELECT count(*), sum(day) FROM 's3://{bucket}/all.parquet' WHERE id BETWEEN 1234567 AND 1234667")
    equal(found.fetchone(), (101, sum(number % 7 for number in range(1234567, 1234668))), "a hundred rows in the middle")
    assert 0 < sum(counted) < size / 4, f"{sum(counted)} of {size} bytes were fetched for a hundred rows"

    query = "SELECT day, count(*), sum(value % 1000) FROM {} GROUP BY day ORDER BY day"
    there = connection.execute(query.format(f"'s3://{bucket}/all.parquet'")).fetchall()
    equal(there, duckdb.connect().execute(query.format(f"({source})")).fetchall(), "all rows")


def check_many_files(bucket):
    """Files that different nodes wrote are one table."""
    for number in range(6):
        connection, _ = database(number)
        source = f"SELECT range AS id, {number} AS part FROM range({number * 1000}, {number * 1000 + 1000})"
        connection.execute(f"COPY ({source}) TO 's3://{bucket}/days/part={number}/rows.parquet' (FORMAT parquet)")
    connection, _ = database(1)
    table = f"read_parquet('s3://{bucket}/days/*/*.parquet', hive_partitioning = true)"
    equal(connection.execute(f"SELECT count(*), min(id), max(id) FROM {table}").fetchone(), (6000, 0, 5999), "all files")
    equal(connection.execute(f"SELECT count(DISTINCT id) FROM {table} WHERE part = 4").fetchone(), (1000,), "one partition")


def check_snapshot(bucket):
    """A table is queried as it was, through the alias of a bucket snapshot."""

    def snapshot(command):
        arguments = ["snapshot", command, f"s3://{bucket}", "v1", "--endpoint", node(1)]
        subprocess.run([os.environ["NODE_BINARY"], *arguments], check=True, stdout=subprocess.DEVNULL)

    connection, place = database(0)
    for name in "ab":
        connection.execute(f"COPY (SELECT range AS id FROM range(1000)) TO 's3://{bucket}/{name}.parquet' (FORMAT parquet)")
    snapshot("create")
    place.rm(f"{bucket}/a.parquet")
    connection.execute(f"COPY (SELECT 7 AS id) TO 's3://{bucket}/b.parquet' (FORMAT parquet)")
    connection, _ = database(2)
    query = "SELECT count(*), sum(id) FROM 's3://{}/*.parquet'"
    equal(connection.execute(query.format(f"{bucket}--v1-s3alias")).fetchone(), (2000, 999_000), "the snapshot")
    equal(connection.execute(query.format(bucket)).fetchone(), (1, 7), "the live bucket")
    snapshot("delete")
