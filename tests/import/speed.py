"""Times `entangle import`, `rclone copy` and `mc mirror` from one MinIO, each into an empty node."""

import os
import random
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import fill
import servers
from s3 import Client

SMALL_OBJECTS = int(os.environ.get("SPEED_SMALL_OBJECTS", "4000"))
LARGE_OBJECTS = int(os.environ.get("SPEED_LARGE_OBJECTS", "8"))
ROUNDS = int(os.environ.get("SPEED_ROUNDS", "3"))
# The default of the import, given to all three.
PARALLEL = "32"


def entangle(work, source, target, bucket):
    report = servers.Import(work, source, target, "--bucket", bucket, "--parallel", PARALLEL).finish()
    assert report["exit"] == 0, report


def rclone(work, source, target, bucket):
    # rclone fails if it inherits AWS_CA_BUNDLE.
    environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true", "RCLONE_CONFIG": str(work / "rclone.conf")}
    for name, account, provider in (("OLD", source, "Minio"), ("NEW", target, "Other")):
        remote = {"TYPE": "s3", "PROVIDER": provider, "ENDPOINT": account.url, "REGION": "us-east-1"}
        remote |= {"ACCESS_KEY_ID": account.access_key, "SECRET_ACCESS_KEY": account.secret_key}
        environment |= {f"RCLONE_CONFIG_{name}_{setting}": value for setting, value in remote.items()}
    flags = ["--metadata", "--checksum", "--fast-list", "--s3-no-head", "--transfers", PARALLEL, "--checkers", PARALLEL, "--quiet"]
    subprocess.run(["rclone", "copy", f"old:{bucket}", f"new:{bucket}", *flags], env=environment, check=True)


def mc(work, source, target, bucket):
    command = ["mc", "mirror", "--quiet", "--max-workers", PARALLEL, f"old/{bucket}", f"new/{bucket}"]
    subprocess.run(command, env=servers.mc_environment(work, old=source, new=target), check=True, stdout=subprocess.DEVNULL)


def write_small(client, chance, bucket, key):
    client.ok("PUT", bucket, key, body=chance.randbytes(4096))


def measure(work, source, tool, bucket):
    with servers.entangle(work) as target:
        Client(target).ok("PUT", bucket)
        os.sync()
        start = time.monotonic()
        tool(work, source, target, bucket)
        seconds = time.monotonic() - start
        copied, expected = ([(version.key, version.size) for version in Client(store).versions(bucket)] for store in (target, source))
        assert copied == expected, f"{tool.__name__} did not copy everything"
    for directory in work.glob("entangle*/"):
        shutil.rmtree(directory)
    return seconds


def main(work):
    with servers.minio(work, work / "minio") as source:
        client = Client(source)
        client.ok("PUT", "small")
        client.ok("PUT", "large")
        fill.in_parallel(source, write_small, "small", range(SMALL_OBJECTS))
        for number in range(LARGE_OBJECTS):
            if number % 2:
                fill.write_multipart(client, "large", str(number), [16 * fill.MIB] * 4)
            else:
                client.ok("PUT", "large", str(number), body=random.randbytes(64 * fill.MIB))
        for bucket, amount, unit in (("small", SMALL_OBJECTS, "objects of 4 KiB"), ("large", LARGE_OBJECTS * 64, "MiB in objects of 64 MiB")):
            times = {tool: [] for tool in (entangle, rclone, mc)}
            for _ in range(ROUNDS):
                for tool, seconds in times.items():
                    seconds.append(measure(work, source, tool, bucket))
            print(f"{amount} {unit}; per second, in each round:")
            for tool, seconds in times.items():
                print(f"  {tool.__name__:9}", *(f"{amount / each:7.0f}" for each in seconds), flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="entangle-import-") as directory:
        main(Path(directory))
