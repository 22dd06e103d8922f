"""Measures large objects on an emulated WAN and in a MinIO vault. vaults.sh calls it and describes the measurements."""

import argparse
import http.client
import json
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Self

import wan

NO_OPTIONS = argparse.Namespace(flush_ms=0, faults=None, leases=None)
UPLOAD_MIB = 1024


class Capped(wan.Wan):
    """Every link carries 1 Gbit/s."""

    def __enter__(self) -> Self:
        self.call("up", "--matrix", self.file, "--regions", ",".join(self.regions), "--daemon", "--mbit", 1000, "--offload")
        return self


def emulator() -> str:
    program = os.environ.get("ENTANGLE_WAN", "")
    try:
        wan.needs(program)
    except wan.Unmet as unmet:
        raise SystemExit(str(unmet)) from None
    return program


def latency(binaries: Path, folder: Path) -> bool:
    file, regions = wan.SETS["gcp3"]

    def measure(system: Any) -> list[float]:
        print("| Region | 1 kB PUT, median ms | 200 kB PUT | Ratio |\n| --- | ---: | ---: | ---: |")
        ratios = []
        for region in regions:
            load = {"clients": 1, "seconds": 10, "warm_up": 3}
            small, large = (wan.bench(system, region, "put", size=size, **load)()["p50_us"] for size in (1000, 200_000))
            ratios.append(large / small)
            print(f"| {region} | {small / 1000:.1f} | {large / 1000:.1f} | {large / small:.2f} |", flush=True)
        return ratios

    with wan.Wan(emulator(), wan.matrix(file), regions, folder) as network:
        return bool(max(wan.measured(wan.Entangle(network, binaries, folder, NO_OPTIONS), folder, measure)) <= 2.2)


def upload(binaries: Path, folder: Path) -> bool:
    regions = ["one", "two", "three"]
    matrix = {a: {b: 0.0 if a == b else 150.0 for b in regions} for a in regions}

    def measure(system: Any) -> float:
        load = {"size": f"{UPLOAD_MIB}MiB", "clients": 1, "requests": 2, "warm_up": 0, "timeout": 600}
        return float(UPLOAD_MIB * 2**20 * 8 / wan.bench(system, regions[0], "put", **load)()["min_us"])

    with Capped(emulator(), matrix, regions, folder) as network:
        megabits = wan.measured(wan.Entangle(network, binaries, folder, NO_OPTIONS), folder, measure)
    print(f"One upload of {UPLOAD_MIB} MiB at a round trip of 150 ms: {megabits:.0f} of 1000 Mbit/s", flush=True)
    return bool(megabits >= 900)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def is_ready(port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    connection.request("GET", "/minio/health/cluster")
    return connection.getresponse().status == 200


def minio(binaries: Path, folder: Path) -> bool:
    key, secret = wan.CREDENTIALS.values()
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("ENTANGLE_", "AWS_"))}
    environment |= wan.CREDENTIALS | {"AWS_EC2_METADATA_DISABLED": "true"}
    environment |= {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}
    environment |= {"MINIO_ROOT_USER": key, "MINIO_ROOT_PASSWORD": secret}
    environment |= {f"MINIO_{setting}": "off" for setting in ["UPDATE", "BROWSER", "CALLHOME_ENABLE"]}
    direct, through = free_port(), free_port()

    def entangle(port: int, arguments: str) -> Any:
        command = [str(binaries / "entangle"), "--json", *arguments.split(), *wan.at(port)]
        done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False)
        if done.returncode:
            raise SystemExit(f"entangle {arguments}: {done.stdout.decode()}")
        return json.loads(done.stdout)

    # Without the cache, every GET reads the vault.
    node = f"serve --data data --s3 127.0.0.1:{through} --admin off --disk-cache 0".split()
    commands = {
        "minio": f"minio server minio --address 127.0.0.1:{direct} --certs-dir certs".split(),
        "entangle": [str(binaries / "entangle"), *node],
    }
    processes, shares = {}, []
    try:
        for name, command in commands.items():
            with open(folder / f"{name}.log", "wb") as log:
                processes[name] = subprocess.Popen(command, env=environment, cwd=folder, stdout=log, stderr=log)
        wan.until("both servers are ready", 60, lambda: is_ready(direct) and is_ready(through))
        entangle(direct, "bench --bucket vault --op put --requests 1 --warm-up 0")
        entangle(through, f"vault add minio s3://vault/entangle --region here --vault-endpoint http://127.0.0.1:{direct}")
        entangle(through, "bucket placement s3:// --vaults minio --copies 1 --force")
        print("| 8 MiB, 4 clients | MinIO, MB/s | Through Entangle | Share |\n| --- | ---: | ---: | ---: |")
        for op in ["put", "get"]:
            load = f"bench --op {op} --size 8MiB --objects 16 --clients 4 --seconds 3 --warm-up 1"
            rounds = [[entangle(port, load)["bench"]["megabytes_per_second"] for port in (direct, through)] for _ in range(3)]
            alone, behind = (statistics.median(column) for column in zip(*rounds, strict=True))
            shares.append(behind / alone)
            print(f"| {op.upper()} | {alone:.0f} | {behind:.0f} | {behind / alone:.0%} |", flush=True)
    except BaseException:
        wan.say_logs(folder)
        raise
    finally:
        wan.end(processes)
    return bool(min(shares) >= 0.7)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    known = {"latency": latency, "upload": upload, "minio": minio}
    binaries, names = Path(sys.argv[1]).resolve(), sys.argv[2:] or list(known)
    if unknown := set(names) - set(known):
        raise SystemExit(f"no measurement is called {', '.join(unknown)}; choose from {', '.join(known)}")
    met = []
    for name in names:
        with tempfile.TemporaryDirectory(prefix="entangle-vaults-", dir=wan.FOLDER) as folder:
            met.append(known[name](binaries, Path(folder)))
        print()
    sys.exit(0 if all(met) else 3)


if __name__ == "__main__":
    main()
