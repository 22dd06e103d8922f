"""Causes the fault of each runbook, follows the page, and checks the data afterwards."""

import os
import shutil
from pathlib import Path

from contents import (
    KIT,
    PHOTOS,
    add_key,
    back_up,
    body,
    check_photos,
    store_photos,
)
from links import FORWARDED_PORT, Links
from machines import MEMBERS, Machines, address, mount, system
from reader import Reader

HEALTHY = "Cluster healthy; can lose 1 member"


def slow_disk(reader: Reader, machines: Machines) -> None:
    keys = machines.path("node-2") / "data-keys"
    mount(keys)
    keys.chmod(0o700)
    machines.form()
    store_photos(machines)
    mount(Path("/mnt/fast"))
    reader.run("maintenance begin", wait=True)
    reader.run("maintenance end", wait=True)
    reader.run("status --check", shows=HEALTHY, wait=True)
    assert Path("/mnt/fast/data").is_dir()
    assert keys.stat().st_dev != Path("/mnt/fast").stat().st_dev, "the keys are on the data volume"
    machines.kill("node-1")
    check_photos(machines)


def lagging_member(reader: Reader, machines: Machines) -> None:
    links = Links([address(name) for name in MEMBERS])
    machines.advertised_port = FORWARDED_PORT
    machines.form()
    store_photos(machines)
    links.limit = address("node-3"), 100_000
    for number in range(200):
        machines.s3("PUT", f"/photos/burst/{number}", os.urandom(100_000))
    reader.run("entangle status", shows="cannot vote in time", wait=True)
    reader.run("entangle_lag", shows="entangle_lagging 1")
    reader.run("mesh status")
    links.limit = None
    reader.run("status --check", shows=HEALTHY, wait=True)
    machines.kill("node-2")
    check_photos(machines)


def lost_disk(reader: Reader, machines: Machines) -> None:
    machines.form()
    mount(Path("/mnt/disk1"))
    mount(Path("/mnt/disk2"))
    # The disk that fails has all of the member's bodies.
    machines.run("disk", "add", "/mnt/disk2", "--node", "node-1")
    store_photos(machines)
    machines.run("disk", "add", "/mnt/disk1", "--node", "node-1")
    system("umount", "--lazy", "/mnt/disk2")
    reader.run("status", shows="is missing", wait=True)
    reader.run("disk list", shows="missing", wait=True)
    mount(Path("/mnt/disk2"))
    reader.run("status --check", shows=HEALTHY, wait=True)
    machines.kill("node-2")
    check_photos(machines)


def full_cluster(reader: Reader, machines: Machines) -> None:
    for name in MEMBERS:
        mount(machines.path(name))
    machines.form()
    store_photos(machines)
    machines.run("bucket", "create", "logs")
    machines.s3("PUT", "/logs/2025/app.log", bytes(3_000_000))
    for name in MEMBERS:
        resize(machines.path(name), free_mib=200)
    reader.run("status", shows="node-3 is full", wait=True)
    machines.s3("PUT", "/photos/new", b"new", status=503)
    check_photos(machines)
    reader.run("s3 rm")
    machines.s3("GET", "/logs/2025/app.log", status=404)
    for name in MEMBERS:
        resize(machines.path(name), free_mib=100_000)
    mount(Path("/mnt/disk1"))
    reader.run("status --check", shows=HEALTHY, wait=True)
    machines.s3("PUT", "/photos/new", b"new")


def lost_group(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    machines.add_group("eu", "node-2", "europe")
    store_photos(machines)
    machines.retry("bucket", "create", "patients", "--location", "europe")
    machines.s3("PUT", "/patients/scan", body("scan"))
    back_up(machines)
    machines.run("bucket", "move", "photos", "--location", "europe")
    machines.destroy("node-2")
    reader.run("status", shows="no member of the group", wait=True)
    machines.prepare("node-4")
    shutil.copy(machines.directory / KIT, machines.path("node-4", "/etc/entangle"))
    reader.values["TOKEN"] = token(reader.run("cluster token"))
    reader.run("status", shows="are missing", wait=True)
    reader.run("group list", shows="spare", wait=True)
    reader.run("status --check", wait=True)
    check_photos(machines)
    assert machines.s3("GET", "/patients/scan") == body("scan")


def damaged_data(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    store_photos(machines)
    back_up(machines)
    machines.s3("PUT", "/photos/2026/owl.jpg", body("owl"))
    for file in bodies(machines, "node-1"):
        content = bytearray(file.read_bytes())
        content[1000] ^= 1
        file.write_bytes(content)
    reader.run("scrub", code=3, shows="dog.jpg")
    reader.run("scrub --kit", code=3, shows="owl.jpg")
    reader.run("status --check", wait=True)
    check_photos(machines)


def deleted_data(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    store_photos(machines)
    application = add_key(machines, "photo-app", "--allow", "write:s3://photos")
    machines.run("snapshot", "create", "photos", "nightly")
    back_up(machines)
    deleted = [target for target in PHOTOS if "2026" in target]
    for target in deleted:
        machines.s3("DELETE", target, keys=application, status=204)
    reader.run("ledger log", shows="fox.jpg  by photo-app", wait=True)
    reader.run("snapshot restore")
    check_photos(machines)

    machines.run("bucket", "create", "reports")
    machines.s3("PUT", "/reports?versioning=", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
    machines.s3("PUT", "/reports/q4.pdf", b"report")
    machines.s3("DELETE", "/reports/q4.pdf", status=204)
    reader.values["MARKER_ID"] = reader.run("list-object-versions").split()[-1]
    reader.run("delete-object")
    assert machines.s3("GET", "/reports/q4.pdf") == b"report"

    for target in deleted:
        machines.s3("DELETE", target, status=204)
    reader.finish()
    check_photos(machines)


def leaked_key(reader: Reader, machines: Machines) -> None:
    machines.form()
    store_photos(machines)
    back_up(machines)
    application = add_key(machines, "photo-app", "--allow", "write:s3://photos")
    machines.s3("PUT", "/photos/unwanted.html", b"unwanted", keys=application)
    reader.run("keys disable")
    reader.run("ledger log", shows="unwanted.html", wait=True)
    reader.run("keys enable")
    machines.s3("GET", "/photos/index.txt", keys=application, status=403)

    leaked, own = add_key(machines, "alice", "--admin"), machines.administrator()
    added = add_key(machines, "support", "--admin", f"--access-key={leaked[0]}", f"--secret-key={leaked[1]}")
    reader.run("ledger log", shows="support", wait=True)
    reader.run("rotate-keys")
    assert machines.json("backup", "schedule", "show")["suspended"]
    key = machines.directory / "new-backup.key"
    key.write_text(os.urandom(32).hex())
    machines.retry("backup", "schedule", "set", "--to", machines.directory / "repository-2", "--shared-directory", "--every", "1d", "--key-file", key)
    reader.run("status --check", shows=HEALTHY, wait=True)
    for keys in (leaked, added, own):
        machines.s3("GET", "/photos/index.txt", keys=keys, status=403)
    check_photos(machines)


def lost_key(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    store_photos(machines)
    add_key(machines, "photo-app", "--allow", "write:s3://photos")
    lost = machines.administrator()
    reader.values["LOST_KEY"] = lost[0]
    file = machines.path("node-1") / "data-keys/credentials"
    file.unlink()
    reader.run("keys recover")
    shutil.copy(file, machines.directory / "keys")
    reader.finish()
    machines.s3("GET", "/photos/index.txt", keys=lost, status=403)
    check_photos(machines)


def lost_key_service(reader: Reader, machines: Machines) -> None:
    secret = machines.use_key_service()
    machines.form()
    store_photos(machines)
    recovery = machines.directory / "recovery.key"
    reader.values["/run/entangle-recovery.key"] = str(recovery)
    machines.retry("seal", "on", "--key", "entangle-seal", "--recovery", machines.run("seal", "recovery-key", recovery).strip())
    secret.unlink()
    reader.run("seal status", code=1, shows="blocked")
    reader.run("seal on", wait=True)
    reader.run("maintenance begin", wait=True)
    reader.run("maintenance end", wait=True)
    reader.run("status --check", shows=HEALTHY, wait=True)
    machines.kill("node-1")
    check_photos(machines)


def failed_upgrade(reader: Reader, machines: Machines) -> None:
    old, new = Path(os.environ["OLD_BINARY"]).resolve(), machines.binary
    machines.packages = {"entangle.deb": old, "new.deb": new}

    def install(name: str, build: Path) -> None:
        machines.stop(name)
        machines.builds[name] = build
        machines.start(name)

    machines.form()
    install("node-2", new)
    machines.wait_ready("node-2")
    store_photos(machines)
    machines.retry("cluster", "maintenance", "begin", "node-2")
    settings = machines.path("node-2", "/etc/entangle/entangle.toml")
    correct = settings.read_text()
    settings.write_text(correct + 'domain = "s3.example.org"\n')
    install("node-2", new)
    reader.run("status", wait=True)
    reader.run("journalctl", shows="domain")
    settings.write_text(correct)
    reader.run("maintenance end", wait=True)
    reader.run("maintenance begin", wait=True)
    reader.run("maintenance end", wait=True)
    assert machines.builds["node-2"] == old
    # Only node-2 and node-3 are left to serve, so the member that went back must work.
    machines.stop("node-1")
    check_photos(machines)
    machines.builds["node-1"] = new
    machines.start("node-1")
    machines.wait_ready("node-1")
    install("node-2", new)
    machines.wait_ready("node-2")
    # Commands go to the first node, and the sample is the new build's response.
    machines.processes["node-3"] = machines.processes.pop("node-3")
    reader.run("cluster upgrade", code=1, wait=True)
    install("node-3", new)
    machines.wait_ready("node-3")
    reader.run("cluster upgrade", wait=True)
    reader.run("status --check", shows=HEALTHY, wait=True)
    check_photos(machines)


def token(output: str) -> str:
    return max(output.split(), key=len)


def resize(volume: Path, free_mib: int) -> None:
    system("mount", "-o", f"remount,size={shutil.disk_usage(volume).used + (free_mib << 20)}", volume)


def bodies(machines: Machines, name: str) -> list[Path]:
    return [file for file in (machines.path(name) / "data/vault").rglob("*") if file.is_file() and file.stat().st_size > 2000]


# These run `entangle up` with systemd, so their scenarios are in tests/production.
ON_DEBIAN_HOSTS = {"runbooks/lost-host.md", "runbooks/lost-quorum.md", "runbooks/lost-cluster.md"}
SCENARIOS = {
    "runbooks/slow-disk.md": slow_disk,
    "runbooks/slow-disk.md#a-member-is-lagging": lagging_member,
    "runbooks/lost-disk.md": lost_disk,
    "runbooks/full-cluster.md": full_cluster,
    "runbooks/lost-group.md": lost_group,
    "runbooks/damaged-data.md": damaged_data,
    "runbooks/deleted-data.md": deleted_data,
    "runbooks/keys.md": leaked_key,
    "runbooks/keys.md#a-key-is-lost": lost_key,
    "runbooks/lost-key-service.md": lost_key_service,
    "runbooks/failed-upgrade.md": failed_upgrade,
}
