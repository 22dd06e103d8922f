"""Measures the CPU time of three members for a request of 8 MiB, without and with a gateway. It includes their idle work.

Bodies go to the members' disks, or to three directories with a 2+1 code.
"""

import itertools

from harness import nodes
from support import rounds, suite

RUNS = itertools.count(1)


def members_us(cluster: nodes.Cluster, endpoint: str, bucket: str, op: str, requests: int) -> float:
    load = ["bench", "--endpoint", endpoint, "--bucket", bucket, "--op", op, "--run", next(RUNS)]
    load += ["--size", "8MiB", "--objects", 4, "--clients", 4, "--warm-up", 0, "--signed"]
    cluster.run(*load, "--requests", 1)
    before = rounds.cpu_us(cluster.processes.values())
    cluster.run(*load, "--requests", requests)
    return sum(rounds.cpu_us_since(before, cluster.processes.values())) / requests


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--requests", type=int, default=40, help="of each measurement")
    options = parser.parse_args()
    print(suite.heading(options))
    with nodes.temporary_cluster(members=3, parent=options.folder) as cluster, cluster.gateway(cluster.token("--gateway"), "--direct-vaults") as gateway:
        # Both placements are set before the first large body, because a later change would make repair move bodies.
        for name in "abc":
            (cluster.directory / name).mkdir()
            cluster.run("vault", "add", name, cluster.directory / name, "--region", name)
        cluster.run("bucket", "placement", "s3://", "--vaults", "a,b,c", "--code", "2+1")
        cluster.run("bucket", "create", "disks")
        cluster.run("bucket", "placement", "s3://disks", "--members")
        for bucket, op in itertools.product(("disks", "vaults"), ("put", "get")):
            direct, through = (members_us(cluster, url, bucket, op, options.requests) for url in (cluster.url("n0"), gateway.account.url))
            print(f"{bucket:8} {op:4} 8MiB  {direct:8.0f} µs without, {through:8.0f} µs with a gateway", flush=True)


if __name__ == "__main__":
    main()
