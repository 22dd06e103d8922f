"""Measures large objects across regions and in a MinIO vault. Exits with 3 if a figure misses its target.

latency   a 200 kB PUT against a small one, in three emulated regions; target: at most 2.2 times
upload    one upload over links of 1 Gbit/s with a round trip of 150 ms; target: 90 % of the link
minio     8 MiB PUT and GET through a node to a MinIO vault, against MinIO itself; target: 70 %
"""

import argparse
import contextlib
import statistics
import sys
from typing import Any

import wan
from harness import nodes, peers, processes, signing
from harness.ports import free_port
from support import networks, suite

UPLOAD_MIB = 1024


def latency(options: argparse.Namespace) -> bool:
    with networks.running(wan.Entangle, "gcp3", options) as system:
        print("| Region | 1 kB PUT, median ms | 200 kB PUT | Ratio |\n| --- | ---: | ---: | ---: |")
        ratios = []
        for region in system.wan.regions:
            load = {"clients": 1, "seconds": 10, "warm_up": 3}
            small, large = (wan.bench(system, region, "put", size=size, **load)()["p50_us"] for size in (1000, 200_000))
            ratios.append(large / small)
            print(f"| {region} | {small / 1000:.1f} | {large / 1000:.1f} | {large / small:.2f} |", flush=True)
    return bool(max(ratios) <= 2.2)


def upload(options: argparse.Namespace) -> bool:
    regions = ["one", "two", "three"]
    matrix = {a: {b: 0.0 if a == b else 150.0 for b in regions} for a in regions}
    with networks.running(wan.Entangle, matrix, options, ["--mbit", 1000, "--offload"]) as system:
        load = {"size": f"{UPLOAD_MIB}MiB", "clients": 1, "requests": 2, "warm_up": 0, "timeout": 600}
        megabits = float(UPLOAD_MIB * 2**20 * 8 / wan.bench(system, regions[0], "put", **load)()["min_us"])
    print(f"One upload of {UPLOAD_MIB} MiB at a round trip of 150 ms: {megabits:.0f} of 1000 Mbit/s", flush=True)
    return bool(megabits >= 900)


def minio(options: argparse.Namespace) -> bool:
    def entangle(account: signing.Account, arguments: str) -> Any:
        return program.json(*arguments.split(), "--endpoint", account.url)

    direct, shares = signing.Account(free_port()), []
    with processes.workspace(options.folder) as folder, contextlib.ExitStack() as stack:
        stack.enter_context(peers.serving(direct, folder / "minio.log", peers.minio(direct, ["minio"], folder / "certs")))
        program = nodes.Program(folder, AWS_ACCESS_KEY_ID=direct.access_key, AWS_SECRET_ACCESS_KEY=direct.secret_key)
        # Without the cache, every GET reads the vault.
        through = stack.enter_context(program.node("data", "--disk-cache", 0)).account
        entangle(direct, "bench --bucket vault --op put --requests 1 --warm-up 0")
        entangle(through, f"vault add minio s3://vault/entangle --region here --vault-endpoint {direct.url}")
        entangle(through, "bucket placement s3:// --vaults minio --copies 1 --force")
        print("| 8 MiB, 4 clients | MinIO, MB/s | Through Entangle | Share |\n| --- | ---: | ---: | ---: |")
        for op in ["put", "get"]:
            load = f"bench --op {op} --size 8MiB --objects 16 --clients 4 --seconds 3 --warm-up 1"
            rounds = [[entangle(at, load)["bench"]["megabytes_per_second"] for at in (direct, through)] for _ in range(3)]
            alone, behind = (statistics.median(column) for column in zip(*rounds, strict=True))
            shares.append(behind / alone)
            print(f"| {op.upper()} | {alone:.0f} | {behind:.0f} | {behind / alone:.0%} |", flush=True)
    return bool(min(shares) >= 0.7)


def main() -> None:
    known = {"latency": latency, "upload": upload, "minio": minio}
    parser = suite.parser(__doc__)
    parser.add_argument("names", nargs="*", default=list(known), help="the measurements; default: all")
    options = parser.parse_args()
    if unknown := set(options.names) - set(known):
        parser.error(f"no measurement is called {', '.join(unknown)}; choose from {', '.join(known)}")
    met = []
    for name in options.names:
        met.append(known[name](options))
        print()
    sys.exit(0 if all(met) else 3)


if __name__ == "__main__":
    main()
