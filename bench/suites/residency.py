"""Measures a bucket in a one-region group against a global bucket, on the emulated network.

Exits with 3 unless the local bucket writes in under a fifth of the global one's time, serves every request while the region is cut
off, and leaves no key or body on the disks of the other group.
"""

import json
import secrets
import subprocess
import sys
from typing import Any

import wan
from harness import signing
from harness.polling import eventually
from support import networks, suite

NETWORK, HOME = "gcp3", "europe-west2"
GROUP, MEMBERS = "local", 3
GLOBAL_BUCKET, LOCAL_BUCKET = "everywhere", "resident"
RATIO_MAX = 0.2
# The ports of the group's members are above those of the root's member in the same region.
PORT_STEP = 10

Report = dict[str, Any]


class Cluster(wan.Entangle):
    """A root group with a member in each region, and a second group that is held to one of them."""

    def start(self) -> None:
        super().start()
        first = self.wan.regions[0]
        added = self.ask(first, "group", "add", GROUP, "--regions", HOME, "--members", MEMBERS)
        for number, token in enumerate(added.split(), start=1):
            s3, admin, mesh = (port + number * PORT_STEP for port in (wan.S3_PORT, wan.ADMIN_PORT, wan.MESH_PORT))
            ports = ["--s3", f"127.0.0.1:{s3}", "--admin", f"127.0.0.1:{admin}", "--mesh", f"{self.wan.address(HOME)}:{mesh}"]
            self.serve(f"{GROUP}-{number}", HOME, "--name", f"{GROUP}-{number}", "--join", token, *ports)
        eventually("the group is active", self.is_active, 180)
        self.ask(first, "autopilot", "mode", "off", "--group", GROUP)
        self.ask(first, "location", "add", GROUP, "--groups", GROUP)
        self.ask(first, "bucket", "create", LOCAL_BUCKET, "--location", GROUP)
        self.ask(first, "bucket", "create", GLOBAL_BUCKET)

    def is_active(self) -> bool:
        groups = json.loads(self.ask(self.wan.regions[0], "group", "list", "--json"))["groups"]
        return any(group["name"] == GROUP and group["state"] == "active" for group in groups)

    def load(self, region: str, port: int, bucket: str, op: str = "put") -> Report:
        """A light load from a client in a region."""
        arguments = ["--bucket", bucket, "--op", op, "--objects", 20, "--clients", 8, "--warm-up", 1]
        arguments += ["--rate", self.options.rate, "--seconds", self.options.seconds]
        return json.loads(self.ask(region, "bench", "--json", *wan.at(port), *arguments))["bench"]

    def put(self, region: str, key: str, body: str) -> None:
        """Writes to the local bucket through the root's member in a region."""
        command = [*signing.curl(), "-X", "PUT", "--data-binary", "@-", f"http://127.0.0.1:{wan.S3_PORT}/{LOCAL_BUCKET}/{key}"]
        subprocess.run(self.wan.command(region, command), input=body, text=True, check=True)

    def nodes_with(self, marker: str) -> set[str]:
        """The nodes whose data directory, keys directory or log contains a text."""

        def has(name: str) -> bool:
            paths = [self.folder / name, self.folder / f"{name}-keys", self.folder / f"{name}.log"]
            found = subprocess.run(["grep", "--recursive", "--quiet", "--text", "--fixed-strings", marker, *paths], check=False)
            if found.returncode > 1:
                raise SystemExit(f"the directories of {name} cannot be searched")
            return found.returncode == 0

        return {name for name in self.processes if has(name)}


def measure(cluster: Cluster) -> tuple[dict[str, Report], dict[str, str]]:
    """Returns the loads by name, and the markers that were written."""
    far, member = cluster.wan.regions[0], wan.S3_PORT + PORT_STEP
    loads = {
        "global": cluster.load(HOME, wan.S3_PORT, GLOBAL_BUCKET),
        "local": cluster.load(HOME, member, LOCAL_BUCKET),
        "beside": cluster.load(HOME, wan.S3_PORT, LOCAL_BUCKET),
        "far": cluster.load(far, wan.S3_PORT, LOCAL_BUCKET),
    }
    markers = {what: secrets.token_hex(16) for what in ("key", "small body", "large body")}
    for region in cluster.wan.regions:
        cluster.put(region, f"{markers['key']}-small-{region}", markers["small body"])
        cluster.put(region, f"{markers['key']}-large-{region}", markers["large body"] + secrets.token_hex(150_000))
    cluster.wan.call("ctl", "isolate", HOME)
    eventually("the root's member in the region has lost its quorum", lambda: cluster.wan.get(HOME, wan.ADMIN_PORT, "/readyz")[0] != 200, 60)
    loads["cut put"] = cluster.load(HOME, member, LOCAL_BUCKET)
    loads["cut get"] = cluster.load(HOME, member, LOCAL_BUCKET, "get")
    cluster.wan.call("ctl", "heal")
    return loads, markers


def show(loads: dict[str, Report], holders: dict[str, set[str]], far: str) -> bool:
    """Prints the tables, and returns whether all requirements hold."""
    names = {
        "global": f"PUT, global bucket, from {HOME}",
        "local": f"PUT, local bucket, from {HOME}",
        "beside": f"PUT, local bucket, through the root's member in {HOME}",
        "far": f"PUT, local bucket, through the root's member in {far}",
        "cut put": f"PUT, local bucket, {HOME} cut off",
        "cut get": f"GET, local bucket, {HOME} cut off",
    }
    failed = {name: sum(load["errors"].values()) for name, load in loads.items()}
    rows = [[names[name], wan.ms(load["p50_us"]), wan.ms(load["p99_us"]), failed[name]] for name, load in loads.items()]
    wan.table(sys.stdout, ["1 KiB requests", "p50, ms", "p99, ms", "failed"], rows)
    wan.table(sys.stdout, ["Marker", "Found at"], [[what, ", ".join(sorted(nodes)) or "no node"] for what, nodes in holders.items()])
    ratio = loads["local"]["p50_us"] / loads["global"]["p50_us"]
    checks = {
        f"The local bucket writes in {ratio:.3f} of the global bucket's time; the limit is {RATIO_MAX}": ratio < RATIO_MAX,
        "No request fails, also while the region is cut off": not any(failed.values()),
        "Keys and bodies are at the group's nodes, and at no other": all(
            nodes and all(name.startswith(f"{GROUP}-") for name in nodes) for nodes in holders.values()
        ),
    }
    for text, holds in checks.items():
        print(f"- {text}: {'pass' if holds else 'FAIL'}")
    return all(checks.values())


def main() -> None:
    parser = suite.parser(__doc__, seconds=10)
    parser.add_argument("--rate", type=float, default=10, help="requests a second")
    options = parser.parse_args()
    heading = suite.heading(options)
    with networks.running(Cluster, NETWORK, options) as cluster:
        regions = cluster.wan.regions
        loads, markers = measure(cluster)
        cluster.stop()
        holders = {what: cluster.nodes_with(marker) for what, marker in markers.items()}
        print(f"{heading}The root group has a member in each of {', '.join(regions)}.")
        print(f"The second group has {MEMBERS} members in {HOME}, with no delay between them.\n")
    sys.exit(0 if show(loads, holders, regions[0]) else 3)


if __name__ == "__main__":
    main()
