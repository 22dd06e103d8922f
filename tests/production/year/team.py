"""The team's cluster, its data, and the checks that follow every step."""

import json
import re
import shutil
import time
from typing import Any, NamedTuple

from deployment import CLUSTER_FILE, Deployment
from harness.polling import until
from hosts import Shell

from . import clients, objects
from .sites import Site

REGIONS = {"node-1": "london", "node-2": "paris", "node-3": "frankfurt", "node-4": "madrid", "node-5": "milan"}
DISKS = ("/mnt/disk1", "/mnt/disk2")
# `archive` has nearly all objects. The other two buckets are copied to another store.
ARCHIVE, PHOTOS = "archive", "photos"
# A node leaves 256 MiB of a disk free, and repair and moves a little more. The rest is for what the applications write during the short form.
DISK_OVERHEAD = 520 << 20
SAMPLE, LAST_SAMPLE = 500, 20_000
# The time that a member may need to take a report of repair into its health.
REPORT_DELAY_S = 15


class Size(NamedTuple):
    small_objects: int
    large_bytes: int
    # The rate of each member's link to the others, as `tc` writes it.
    uplink: str
    outage_s: int
    # Fragments that were made between two changes of members are safe, and move only after `repair.grace`.
    waits_for_grace: bool
    # Only ends a run that hangs.
    patience_s: int


class Team:
    def __init__(self, deployment: Deployment, size: Size) -> None:
        self.deployment, self.size, self.network = deployment, size, deployment.network
        self.members = ["node-1", "node-2", "node-3"]
        self.buckets: dict[str, objects.Contents] = {ARCHIVE: {}, PHOTOS: {}}
        self.is_copied = False
        # The receipts that were fetched so far, each with the trust file of its time.
        self.receipts: list[tuple[str, str]] = []

    def connect(self) -> None:
        ca = self.deployment.files / "ca.crt"
        self.applications = clients.Applications(self.network.directory, ca, self.deployment.application_keys)
        self.cluster = objects.Client.of_cluster(ca, lambda: self.applications.keys)
        self.other_store = objects.Client.of_other_store()

    def run(self, commands: str) -> str:
        return self.deployment.shell.run(commands)

    def wait_for(self, commands: str) -> str:
        return until(f"`{commands}` succeeds", lambda: self.run(commands) or "done", self.size.patience_s, 3, (AssertionError,))

    def site(self, name: str) -> Site:
        return self.network.hosts[name]

    def mount_disks(self, name: str, *paths: str, scale: int = 1) -> None:
        """Two disks of scale 1 hold all large objects once, with a third to spare."""
        for path in paths:
            self.site(name).mount_new_disk(path, scale * self.size.large_bytes * 2 // 3 + DISK_OVERHEAD)

    def boot(self, name: str) -> None:
        self.site(name).boot()
        self.deployment.shells[name] = Shell(self.site(name), "/root")

    def lose(self, *names: str) -> None:
        self.deployment.lose(*names)
        for name in names:
            self.site(name).discard()

    def prepare(self, name: str, scale: int = 1) -> None:
        """Installs a new host with the package, the cluster file, the certificate and empty disks."""
        self.deployment.prepare(name)
        self.mount_disks(name, *DISKS, scale=scale)
        self.install_certificate(name)

    def install_certificate(self, name: str) -> None:
        self.run(f"scp cert.pem key.pem ca.crt {name}.example.org:")
        self.deployment.on(name, "install -g entangle -m 640 cert.pem key.pem ca.crt /etc/entangle/ && rm cert.pem key.pem ca.crt")

    def distribute_cluster_file(self, names: list[str]) -> None:
        for name in names:
            shutil.copy(self.deployment.files / "entangle.toml", self.site(name).seen(CLUSTER_FILE))

    def stored(self, *, large: bool) -> int:
        """The bytes of the large or the small objects."""
        everything = (*self.buckets.values(), dict(self.applications.acknowledged))
        return sum(stored.size for contents in everything for stored in contents.values() if (stored.size > objects.INLINE_LIMIT) == large)

    def count(self) -> int:
        return sum(map(len, self.buckets.values()))

    def health(self, name: str) -> Any:
        return self.deployment.api(name, "status")["health"]

    def expect_problem(self, pattern: str, tolerates: int) -> None:
        """Every running member must report the problem, and may not claim to tolerate more failures."""

        def is_reported() -> bool:
            for site in self.network.running():
                cluster = self.health(site.name)["cluster"]
                assert cluster["state"] == "degraded" and cluster["tolerates"]["members"] <= tolerates, (site.name, cluster)
                assert re.search(pattern, json.dumps(cluster["groups"])), (site.name, cluster)
            return True

        until(f"health reports {pattern!r}", is_reported, 90, 1, (AssertionError,))
        print(f"ok: every member reports {pattern!r}")

    def wait_until_settled(self) -> None:
        """Until every member reports a healthy cluster, and repair has no work in its queue."""
        agreed_at = dict.fromkeys(self.members, time.monotonic())

        def is_settled() -> bool:
            statuses = {name: self.deployment.api(name, "status") for name in self.members}
            for name, status in statuses.items():
                if status["health"]["cluster"]["state"] != "healthy" or not status.get("repair_queue", {}).get("repair_bytes"):
                    agreed_at[name] = time.monotonic()
                elif time.monotonic() - agreed_at[name] > REPORT_DELAY_S:
                    raise RuntimeError(f"{name} reports a healthy cluster while copies are missing: {status['repair_queue']}")
            for name, status in statuses.items():
                health = status["health"]
                assert (health["reachable"], health["cluster"]["state"]) == (len(self.members), "healthy"), (name, health["cluster"])
                assert health["cluster"]["tolerates"]["members"] == (len(self.members) - 1) // 2, (name, health["cluster"])
                repair = health["repair"] or {}
                may_move = 0 if self.size.waits_for_grace else repair.get("bodies", 0) // 30
                assert "repair_queue" not in status and repair.get("moving", 0) <= may_move, (name, repair, status.get("repair_queue"))
            return True

        until("the cluster is healthy and has settled", is_settled, self.size.patience_s, 2, (AssertionError,))

    def wait_for_copies(self) -> None:
        def have_caught_up() -> bool:
            copies = self.deployment.api(self.members[0], "replication")["copies"]
            assert len(copies) == 2, copies
            for copy in copies:
                assert copy["lag_known"] and (copy["lag_ms"] or 0) < 3000 and not any(copy.get(kind) for kind in ("trouble", "held", "refused")), copy
            return True

        until("the copies have caught up", have_caught_up, self.size.patience_s, 1, (AssertionError,))

    def check_objects(self, *, is_last: bool = False) -> None:
        """Compares the sizes and ETags of all objects, and the bytes of a sample. The last check omits only tiny objects."""
        uploads = dict(self.applications.acknowledged)
        self.cluster.compare(clients.BUCKET, uploads, clients.PREFIX, may_have_more=True)
        for bucket, contents in self.buckets.items():
            self.cluster.compare(bucket, contents)
        for bucket, contents in (self.buckets | {clients.BUCKET: uploads}).items():
            self.cluster.read(bucket, contents, objects.wide_sample(contents, LAST_SAMPLE) if is_last else objects.sample(contents, SAMPLE))
        print(f"ok: {self.count() + len(uploads)} objects are intact")

    def check_copies(self) -> None:
        uploads = dict(self.applications.acknowledged)
        self.run(f"entangle replication check s3://{PHOTOS} && entangle replication check s3://{clients.BUCKET}")
        self.other_store.compare(f"{PHOTOS}-copy", self.buckets[PHOTOS])
        self.other_store.compare(f"{clients.BUCKET}-copy", uploads, clients.PREFIX, may_have_more=True)
        for bucket, contents in ((PHOTOS, self.buckets[PHOTOS]), (clients.BUCKET, uploads)):
            self.other_store.read(f"{bucket}-copy", contents, objects.sample(contents, SAMPLE // 5))

    def check_receipts(self) -> None:
        """The oldest and the newest object get a receipt, all earlier receipts still verify, and so does the whole ledger."""
        # The first year begins with a release that has only these names for the trust file.
        trust_file = f"receipts/{len(self.receipts)}.trust"
        self.run(f"mkdir -p receipts && entangle ledger policy --from keys/policy --out {trust_file} && cp {trust_file} keys/policy")
        for address in (f"{ARCHIVE}/{next(iter(self.buckets[ARCHIVE]))}", f"{clients.BUCKET}/{max(dict(self.applications.acknowledged))}"):
            receipt = f"receipts/{len(self.receipts)}.receipt"
            self.run(f"entangle receipt get s3://{address} --out {receipt} >/dev/null")
            self.receipts.append((receipt, trust_file))
        for receipt, trusted in self.receipts:
            self.deployment.balancer.run("entangle", "receipt", "verify", receipt, "--policy", trusted, directory=self.deployment.shell.directory)
        self.run("entangle ledger verify --policy keys/policy >/dev/null")
        print(f"ok: {len(self.receipts)} receipts and the ledger are verified")

    def check_health_was_true(self) -> None:
        """A scrub reads every copy. It would write those that a healthy cluster lacks."""
        output = self.run("entangle scrub")
        assert ": 0 copies damaged, 0 written" in output and ": 0 damaged, 0 repaired" in output, "the cluster was not as healthy as it said"
        checked = int(re.search(r"Checked ([\d,]+) large bodies", output)[1].replace(",", ""))
        large = sum(stored.size > objects.INLINE_LIMIT for contents in self.buckets.values() for stored in contents.values())
        assert checked >= large, f"the scrub has checked {checked} of {large} large objects"
