"""The events of the year. Each follows a page of the manual, and returns what it had to change."""

import json
import os
import re
import shutil
import subprocess
import time
from typing import NamedTuple

import store
from adoption import HEADING, RELEASE, old_guide, store_flags
from deployment import ENDPOINT, KIT, Reading, at_terminal, with_store
from harness.polling import until
from hosts import ADDRESSES, call
from pages import DOCS, Page, split_before

from . import clients, objects
from .team import ARCHIVE, DISKS, PHOTOS, REGIONS, Team

# What a member stores for an object besides its body: its rows, and its entry in the ledger.
ROW_BYTES = 600
JOURNAL_BYTES = 128 << 20
FILLER_BYTES = 8 << 20
REPAIR_AFTER_S = 600
DROP_INS = "/etc/systemd/system/entangle.service.d"


class Change(NamedTuple):
    """The bytes that a step cannot avoid, summed over all members."""

    # Sent between members, and so also read and written.
    moved: int = 0
    # Only read and written within a member.
    rewritten: int = 0
    # Only read.
    scanned: int = 0
    # Read, and written to another store.
    exported: int = 0
    # How often a node with data starts. It then reads its journals, whose size has a limit.
    starts: int = 0


def rows(team: Team) -> int:
    return team.count() * ROW_BYTES


def state(team: Team) -> int:
    return rows(team) + team.stored(large=False)


def set_up(team: Team) -> None:
    """Follows the production guide of the previous release, with three regions and two disks on each host."""
    deployment, page = team.deployment, Page(old_guide(team.network.directory))
    package_old_release(team)
    (deployment.files / "store.env").write_text(store.credentials(page.section("Schedule backups", "ini")))
    settings, installation = split_before(page.section("Install the members"), "( set -e\ncat > functions")
    regions = "\n".join(f"sed -i s/us-east-1/{REGIONS[name]}/ {name}.toml" for name in team.members)
    for commands in (page.section("Run in production"), page.section("Create a certificate"), settings, regions, installation):
        team.run(commands)
    for name in team.members:
        team.mount_disks(name, *DISKS)
        # The unit of that release lets the node write only to the directories that it lists.
        deployment.on(name, f"chown entangle: {' '.join(DISKS)} && mkdir {DROP_INS}")
        deployment.on(name, f"printf '[Service]\\nReadWritePaths=%s\\n' '-{' -'.join(DISKS)}' > {DROP_INS}/disks.conf && systemctl daemon-reload")
    team.run(page.section("Form the cluster"))
    output = team.run(page.section("Add the load balancer").replace("s3://photos", f"s3://{PHOTOS} --allow write:s3://{ARCHIVE} --allow write:s3://{clients.BUCKET}"))
    deployment.application_keys = "photo-app", re.findall(r"secret key +(\S+)", output)[0]
    team.run(page.section("Schedule backups").replace("--store-credentials store.env", store_flags()))
    team.run(Page("troubleshooting.md").section("Before you start", "console"))
    team.run(f"entangle bucket create {ARCHIVE} && entangle bucket create {clients.BUCKET}")
    for name in team.members:
        team.run(" && ".join(f"entangle disk add {path} --node {name}" for path in DISKS))
    team.connect()


def package_old_release(team: Team) -> None:
    """Keeps this build's package as `new.deb`. `entangle.deb` gets the binary and the configuration files of the previous release."""
    files, root = team.deployment.files, team.network.directory / "old-package"
    commit = (DOCS.parent / "tests/releases" / RELEASE / "commit").read_text().strip()
    (files / "entangle.deb").rename(files / "new.deb")
    call("dpkg-deb", "--raw-extract", files / "new.deb", root)
    shutil.copy(os.environ["OLD_BINARY"], root / "usr/bin/entangle")
    assert RELEASE in call(root / "usr/bin/entangle", "--version"), f"OLD_BINARY is not release {RELEASE}"
    installed = {"systemd/entangle.service": "usr/lib/systemd/system", "haproxy.cfg": "usr/share/entangle", "entangle.toml": "etc/entangle"}
    for source, directory in installed.items():
        text = subprocess.check_output(["git", "-c", "safe.directory=*", "show", f"{commit}:deploy/{source}"], cwd=DOCS)
        (root / directory / source.rpartition("/")[2]).write_bytes(text)
    (root / "DEBIAN/md5sums").unlink()
    call("sed", "-i", f"s/^Version:.*/Version: {RELEASE}/", root / "DEBIAN/control")
    call("dpkg-deb", "-Znone", "--build", root, files / "entangle.deb")
    shutil.rmtree(root)


def write(team: Team, prefix: str, share: float) -> int:
    """Writes that share of the year's data. Returns the bytes that the members must send to each other for it."""
    count, before = team.count(), (team.stored(large=False), team.stored(large=True))
    for bucket, small, large in ((ARCHIVE, 0.99, 0.9), (PHOTOS, 0.01, 0.1)):
        sizes = objects.mixed_sizes(round(team.size.small_objects * share * small), round(team.size.large_bytes * share * large), bucket + prefix)
        team.buckets[bucket] |= team.cluster.write(bucket, {f"{prefix}/{number % 4}/{number:07}": size for number, size in enumerate(sizes)})
    small, large = team.stored(large=False) - before[0], team.stored(large=True) - before[1]
    return 2 * (small + (team.count() - count) * ROW_BYTES) + large


def grow(team: Team) -> Change:
    moved = write(team, "first", 1)
    team.run("systemctl start entangle-backup.service")
    return Change(moved, scanned=state(team) + team.stored(large=True))


def upgrade(team: Team) -> Change:
    page = Page("upgrading.md")
    restart, finish = split_before(page.section("Upgrade a cluster"), "entangle cluster upgrade")
    team.run(restart)
    team.run(finish)
    team.run("install -m 644 /usr/share/entangle/haproxy.cfg /etc/haproxy/ && systemctl reload haproxy")
    team.wait_for("entangle status --check >/dev/null")

    def has_migrated(name: str) -> bool:
        (job,) = (job for job in team.deployment.api(name, "jobs")["jobs"] if job["name"] == "migrate-packs")
        return job["state"] == "idle" and job["last_success_ms"] is not None and job["last_success_ms"] < (time.time() - 5) * 1000

    until("the small bodies are in pack files", lambda: all(map(has_migrated, team.members)), team.size.patience_s, 2)
    # Under the previous cluster version, a member that starts fetches the untrimmed journals of both others.
    return Change(moved=min(2 * state(team), 3 * 2 * JOURNAL_BYTES), rewritten=3 * state(team), starts=3)


def adopt_cluster_file(team: Team) -> Change:
    page = Page("upgrading.md")
    text = with_store(page.section(HEADING, "toml")).replace("\n[members]", f"disks = {json.dumps(DISKS)}\n\n[members]")
    for name in team.members:
        text = text.replace(f'{name} = {{ region = "us-east-1"', f'{name} = {{ region = "{REGIONS[name]}"')
    (team.deployment.files / "entangle.toml").write_text(text)
    team.run(page.section(HEADING))
    team.run(team.deployment.page.section("Store the recovery kit"))
    team.run("entangle backup schedule run --wait")
    # The first backup of this release writes all small bodies again.
    return Change(scanned=state(team) + team.stored(large=True), exported=state(team))


def start_copies(team: Team) -> Change:
    key, secret = store.ACCOUNT.keys
    credentials = team.deployment.files / "offsite.credentials"
    credentials.write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n")
    credentials.chmod(0o600)
    for bucket in (PHOTOS, clients.BUCKET):
        store.request("PUT", f"/{bucket}-copy")
        team.run(f"entangle replication add s3://{bucket} {store.ACCOUNT.url}/{bucket}-copy --deletions --store-credentials offsite.credentials")
    team.is_copied = True

    def sent() -> int:
        return next(copy["objects"] for copy in team.deployment.api("node-1", "replication")["copies"] if copy["bucket"] == PHOTOS)

    # The lag of a new copy begins at zero.
    until("the existing objects are copied", lambda: sent() >= len(team.buckets[PHOTOS]), team.size.patience_s, 1)
    copied = sum(stored.size for contents in (team.buckets[PHOTOS], dict(team.applications.acknowledged)) for stored in contents.values())
    return Change(moved=copied // 2, exported=copied)


def reboot_each_host(team: Team) -> Change:
    for name in team.members:
        team.wait_for(f"entangle cluster maintenance begin {name}")
        site = team.site(name)
        team.deployment.shells[name].close()
        site.run("systemctl", "poweroff", "--no-block", check=False)
        site.process.wait(120)
        site.cut_power()
        team.expect_problem(f"{name} is unreachable", tolerates=0)
        team.boot(name)
        team.wait_for(f"curl --fail --silent --max-time 10 https://{name}.example.org:9600/readyz")
        team.wait_for(f"entangle cluster maintenance end {name}")
    return Change(starts=3)


def site_is_down(team: Team) -> Change:
    """The full size outlasts `repair.after`, so the other sites rebuild the missing copies."""
    name, ends, is_rebuilt = "node-3", time.monotonic() + team.size.outage_s, team.size.outage_s > REPAIR_AFTER_S
    held = team.site(name).used_by_disks()
    team.site(name).cut_power()
    team.expect_problem(f"{name} is unreachable", tolerates=0)
    moved = write(team, "outage", 0.05)
    team.check_objects()
    time.sleep(max(0, ends - time.monotonic()))
    if is_rebuilt:
        large, others = team.stored(large=True), team.network.running()
        until("both other sites have every large object", lambda: all(site.used_by_disks() >= large for site in others), team.size.patience_s, 2)
    team.expect_problem(f"{name} is unreachable", tolerates=0)
    team.boot(name)
    return Change(moved + (held if is_rebuilt else 0), scanned=rows(team), starts=1)


def disk_is_lost(team: Team) -> Change:
    name, path = "node-2", DISKS[1]
    held = team.site(name).used_by_disks() // 2
    team.site(name).break_disk(path)
    team.expect_problem(f"the disk {path} of {name}", tolerates=1)
    team.check_objects()
    team.mount_disks(name, path)
    team.deployment.on(name, f"chown entangle: {path}")
    team.run(f"entangle disk replace {path} --node {name}")
    return Change(held, rewritten=held, scanned=rows(team))


def disks_fill(team: Team) -> Change:
    """Through uploads. Reads and deletes must continue, and the space must return."""

    def used() -> int:
        return sum(team.site(name).used_by_disks() for name in team.members)

    before, fillers = used(), []
    for size in (FILLER_BYTES, 1 << 20):
        refusals = 0
        while refusals < 2 * len(team.members):
            key = f"filler/{len(fillers)}"
            try:
                status, reply = team.cluster.attempt("PUT", f"/{ARCHIVE}/{key}", os.urandom(size))
            except OSError:
                # The member has refused the upload before it had read it.
                status, reply = 503, b""
            assert status in (200, 503), (status, reply)
            refusals = 0 if status == 200 else refusals + 1
            fillers.append(key)
    filled = used() - before
    team.expect_problem("full", tolerates=0)
    team.cluster.read(ARCHIVE, team.buckets[ARCHIVE], objects.sample(team.buckets[ARCHIVE], 100))
    delete(team, ARCHIVE, fillers)
    until("the space has returned", lambda: used() - before < filled // 4, 300, 2)
    return Change(filled // 2, scanned=rows(team))


def disk_is_added(team: Team) -> Change:
    name, path = "node-1", "/mnt/disk3"
    held = team.site(name).used_by_disks()
    team.mount_disks(name, path)
    team.deployment.on(name, f"chown entangle: {path}")
    team.run(f"entangle disk add {path} --node {name}")

    def stored() -> int:
        return next(disk["stored_bytes"] or 0 for disk in team.health(name)["disks"] if disk["path"] == path)

    until("the new disk has a part of the bodies", lambda: stored() > held // 6, team.size.patience_s, 2)
    # The member's capacity has grown by half, so it also takes copies from the others.
    return Change(moved=held // 3, rewritten=held // 3, scanned=rows(team))


def member_is_added(team: Team) -> Change:
    name, file = f"node-{len(team.members) + 1}", team.deployment.files / "entangle.toml"
    file.write_text(file.read_text().replace("\n\n[backup]", f'\n{name} = {{ region = "{REGIONS[name]}", address = "{name}.example.org" }}\n\n[backup]'))
    # The guide of the previous release says how to add a name to the certificate.
    numbers = " ".join(str(number + 1) for number in range(len(team.members) + 1))
    team.run(Page(old_guide(team.network.directory)).section("Create a certificate").replace(" 1 2 3)", f" {numbers})"))
    for member in team.members:
        team.install_certificate(member)
    team.distribute_cluster_file(team.members)
    team.prepare(name)
    team.deployment.on("node-1", at_terminal("entangle up"))
    team.deployment.on(name, "entangle up TOKEN")
    team.members.append(name)
    team.run(f"echo '    server {name} {ADDRESSES[name]}:9000' >> /etc/haproxy/haproxy.cfg && systemctl reload haproxy")
    # Five members tolerate two failures, so each large body gets a third copy. The fifth member then takes its share of all three.
    return Change(state(team) + (team.stored(large=True) * 8 // 5 if len(team.members) == 5 else 0), scanned=rows(team))


def code_is_changed(team: Team) -> Change:
    team.run(f"entangle bucket placement s3://{ARCHIVE} --members --code 3+2")
    large = sum(stored.size for stored in team.buckets[ARCHIVE].values() if stored.size > objects.INLINE_LIMIT)

    def coded() -> int:
        return (team.health("node-1")["repair"] or {}).get("shard_bytes") or 0

    until("the archive is coded", lambda: coded() >= large * 5 // 3, team.size.patience_s, 2)
    return Change(large * 5 // 3, scanned=rows(team) + 3 * large)


def delete(team: Team, bucket: str, keys: list[str]) -> None:
    for start in range(0, len(keys), 1000):
        reply = team.applications.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys[start : start + 1000]], "Quiet": True})
        assert not reply.get("Errors"), reply["Errors"][:3]


def deletion_is_rolled_back(team: Team) -> Change:
    """A quarter of each bucket. The copy follows both the deletion and the rollback."""
    changed = tiny_bytes = 0
    for bucket, contents in team.buckets.items():
        team.run(f"entangle snapshot create s3://{bucket} nightly")
        doomed = [key for key in contents if key.startswith("first/1/")]
        delete(team, bucket, doomed)
        team.cluster.compare(bucket, {}, "first/1/")
        changed += len(doomed)
        tiny_bytes += sum(contents[key].size for key in doomed if contents[key].size <= objects.TINY)
    team.run(f"entangle replication check s3://{PHOTOS}")
    team.other_store.compare(f"{PHOTOS}-copy", {}, "first/1/")
    for bucket in team.buckets:
        team.run(f"entangle snapshot rollback s3://{bucket} nightly --yes --wait")
    # Only keys are sent, but each member writes rows. The deletion keeps the version for the snapshot, in a history row and a hold.
    # The rollback writes a version, a copy of a tiny body and a mark. With its entry in the ledger, each is about twice an object's rows.
    rewritten = len(team.members) * (4 * changed * ROW_BYTES + tiny_bytes)
    return Change(2 * changed * ROW_BYTES * (len(team.members) - 1), rewritten)


def keys_are_rotated(team: Team) -> Change:
    rotation, check = split_before(Page("runbooks/keys.md").section("Replace all secrets") + Page("runbooks/keys.md").section("Check the result"), "entangle backup schedule run")
    team.run(rotation.replace("--grace 0s", "--grace 1h"))
    (file,) = team.deployment.files.glob("rotated-*.json")
    secrets = {key["access_key"]: key["secret_key"] for key in json.loads(file.read_text())["rotated_access_keys"]}
    assert secrets["photo-app"] != team.applications.keys[1]
    team.deployment.application_keys = "photo-app", secrets["photo-app"]
    team.applications.use(team.deployment.application_keys)
    for name in team.members:
        team.run(f"scp keys/credentials {name}.example.org:/var/lib/entangle/data-keys/")
    # Nothing has leaked, so the team keeps its repository.
    team.run("entangle backup schedule keep-key")
    team.run(check.splitlines()[0].partition(" &&")[0])
    # The backup reads all rows, and what was written since the last one.
    return Change(moved=team.stored(large=True) // 10, scanned=rows(team) + team.stored(large=True) // 5)


def host_is_lost(team: Team) -> Change:
    name = "node-2"
    held = team.site(name).used_by_disks()
    team.lose(name)
    team.expect_problem(f"{name} is unreachable", tolerates=1)
    team.check_objects()
    team.prepare(name)
    team.deployment.on("node-1", at_terminal("entangle up"))
    team.deployment.on(name, "entangle up TOKEN")
    # Each lost fragment is computed from three others.
    return Change(state(team) + 3 * held, scanned=rows(team))


def everything_is_lost(team: Team) -> Change:
    """The writes since the backup come back from the copy in the other store."""
    deployment, applications = team.deployment, team.applications
    team.run(f"rm {KIT} && ssh node-1.example.org entangle kit write {KIT} && scp node-1.example.org:{KIT} .")
    backed_up = dict(applications.acknowledged)
    team.run("entangle backup schedule run --wait")
    applications.wait_for_progress()
    copied = dict(applications.acknowledged)
    team.run(f"entangle replication check s3://{clients.BUCKET}")
    applications.expect_loss.set()
    team.lose(*team.members)
    team.run("systemctl stop haproxy")

    # The first two hosts need space for all data, and for their own fragments.
    for name in team.members:
        team.prepare(name, scale=2 if name in ("node-1", "node-2") else 1)
    shutil.copy(deployment.files / KIT, deployment.shells["node-1"].files)
    Reading(deployment, "runbooks/lost-cluster.md").run("entangle up")
    for name in team.members[1:]:
        deployment.on(name, "entangle up TOKEN")
    team.run("systemctl start haproxy")
    team.run("scp node-1.example.org:/var/lib/entangle/data-keys/policy keys/")
    team.wait_for(f"entangle status --check --endpoint {ENDPOINT} >/dev/null")
    team.cluster.compare(clients.BUCKET, backed_up, clients.PREFIX, may_have_more=True)
    fetch_lost_writes(team, copied)
    # The members join one by one. Each large body gets a second and a third copy, the copies are spread twice, and then it is coded.
    return Change(len(team.members) * state(team) + 5 * team.stored(large=True), rewritten=team.stored(large=True))


def fetch_lost_writes(team: Team, copied: objects.Contents) -> None:
    deployment, applications = team.deployment, team.applications

    def held() -> int:
        return sum(copy["held"] for copy in deployment.api("node-1", "replication")["copies"])

    until("the lost writes are held in the copy", held, team.size.patience_s, 2)
    flags = re.search(r"^rclone copy((?: --\S+)+) offsite:", (DOCS / "replication.md").read_text(), re.MULTILINE)[1].split()
    done = applications.rclone("copy", *flags, f"offsite:{clients.BUCKET}-copy/{clients.PREFIX}", f"entangle:{clients.BUCKET}/{clients.PREFIX}")
    assert not done.returncode, done.stderr
    for bucket in (PHOTOS, clients.BUCKET):
        team.run(f"entangle replication resync s3://{bucket} --overwrite --yes")

    # Only the last writes, which had not reached the copy, may be lost. rclone does not upload in the same parts.
    known, found = dict(applications.acknowledged), dict(team.cluster.list(clients.BUCKET, clients.PREFIX))
    assert copied.keys() <= found.keys(), f"lost: {sorted(copied.keys() - found.keys())}"
    for key, stored in known.items():
        if key in found:
            applications.acknowledged[key] = stored._replace(etag=found[key].etag)
        else:
            del applications.acknowledged[key]
    print(f"{len(known.keys() - found.keys())} acknowledged writes were in neither the backup nor the copy")
    applications.wait_for_progress()
    applications.expect_loss.clear()
