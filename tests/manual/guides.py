"""Gives each guide the cluster that it assumes, follows the page, and checks the result."""

import http.server
import queue
import threading
from pathlib import Path

import blocks
from contents import (
    PHOTOS,
    add_key,
    body,
    check_photos,
    fill_a_segment,
    store_photos,
)
from harness.polling import until
from machines import MEMBERS, PATIENCE_S, Machines, mount, system
from reader import Reader
from stores import MINIO_KEYS, minio_at, wait_for_state

# The last line that a node prints at its start.
LISTENING = "aws s3 mb"


def with_photos(_reader: Reader, machines: Machines) -> None:
    machines.form(1)
    store_photos(machines)


def with_three_members(_reader: Reader, machines: Machines) -> None:
    machines.form()
    store_photos(machines)


def with_its_own_node(reader: Reader, _machines: Machines) -> None:
    reader.launch("", shows=LISTENING)


def in_one_shell(reader: Reader, _machines: Machines) -> None:
    reader.run_in_one_shell()


def access_keys(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.run("bucket", "create", "assets")
    reader.run("s3:DeleteObject", code=1)


def archive(reader: Reader, machines: Machines) -> None:
    machines.node_variables["ENTANGLE_LEDGER_SEGMENT"] = "256"
    with_photos(reader, machines)
    fill_a_segment(machines, "node-1")


def autopilot(reader: Reader, machines: Machines) -> None:
    with_three_members(reader, machines)

    def is_observed() -> bool:
        for name in MEMBERS:
            machines.request(name, "GET", "/photos/index.txt")
        return "s3://photos" in machines.run("autopilot", "status")

    until("the autopilot observes the bucket", is_observed, PATIENCE_S)
    reader.run("explain", wait=True)


def backup(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    # The restored node listens on all addresses, where its source has the usual port.
    reader.values["10.0.0.4:9700"] = "10.0.0.4:9704"
    reader.launch("--data NEW", shows=LISTENING)
    reader.run("bucket list", shows="photos", wait=True)
    assert machines.s3("GET", "/photos-restored/2026/fox.jpg") == body("/photos/2026/fox.jpg")


def disks(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    mount(Path("/mnt/disk1"))
    mount(Path("/mnt/disk2"))
    reader.run("disk list", shows="KiB", wait=True)
    reader.finish()
    system("umount", "/mnt/disk1")
    check_photos(machines)


def erasure(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    machines.run("bucket", "create", "people")
    for name in ("ada", "bob"):
        machines.s3("PUT", f"/people/{name}", b"an address")
    assert "people/ada" not in reader.run("ledger log", shows="people/bob")


def erasure_coding(reader: Reader, machines: Machines) -> None:
    with_three_members(reader, machines)
    reader.run("scrub", shows="can lose 1 member")
    machines.kill("node-1")
    check_photos(machines)


def gateways(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    reader.launch("--join", shows=":9000")


def health(reader: Reader, machines: Machines) -> None:
    machines.form()
    machines.kill("node-3")
    reader.run("status", shows="can lose 0 members", wait=True)


def leases(reader: Reader, machines: Machines) -> None:
    with_three_members(reader, machines)
    machines.run("bucket", "create", "queue")
    reader.run("cluster ranges", wait=True)


def mesh(reader: Reader, machines: Machines) -> None:
    machines.form()
    reader.run("mesh status", wait=True)
    reader.run("mesh explain", wait=True)


def migrate(reader: Reader, machines: Machines) -> None:
    machines.form(1)
    with minio_at("https://minio.example.org", "old", machines) as mc:
        reader.variables = dict(zip(("ENTANGLE_SOURCE_ACCESS_KEY", "ENTANGLE_SOURCE_SECRET_KEY"), MINIO_KEYS, strict=True))
        mc("mb old/photos")
        for target in PHOTOS:
            mc(f"pipe old{target}", body(target))
        mc("admin user add old photo-app photo-secret")
        mc("admin policy attach old readwrite --user photo-app")
        mc("admin cluster iam export old")
        reader.run("replication status", shows="up to date", wait=True)
        check_photos(machines)
        application = ("photo-app", "photo-secret")
        machines.s3("PUT", "/photos/2026/owl.jpg", body("owl"), keys=application)
        machines.s3("DELETE", "/photos/index.txt", keys=application, status=204)
        wait_for_state(machines, "up to date")
        reader.finish()
        assert mc("cat old/photos/2026/owl.jpg") == body("owl")
        assert mc("cat old/photos/2026/fox.jpg") == body("/photos/2026/fox.jpg")
        assert b"index.txt" not in mc("ls old/photos")


def moves(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.run("bucket", "create", "logs")
    machines.s3("PUT", "/logs/app.log", body("log"))
    machines.add_group("eu", "node-2", "europe")
    machines.run("location", "add", "america", "--groups", "root")
    machines.run("location", "add", "large", "--groups", "root,eu", "--shards", "2")
    reader.run("bucket list", wait=True)
    reader.finish()
    machines.destroy("node-2")
    check_photos(machines)
    assert machines.s3("GET", "/logs/app.log") == body("log")


def notifications(reader: Reader, machines: Machines) -> None:
    events = queue.Queue()

    class Webhook(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            events.put(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(204)
            self.end_headers()

    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 8000), Webhook).serve_forever, daemon=True).start()
    with_photos(reader, machines)
    reader.run("s3 cp")
    until("the event arrives", lambda: b"hello.txt" in events.get(timeout=PATIENCE_S))
    reader.run("target list", wait=True)


def receipts(reader: Reader, machines: Machines) -> None:
    machines.form()
    machines.run("bucket", "create", "notes")
    machines.s3("PUT", "/notes/hello.txt", b"hello\n")


def replication(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.run("bucket", "create", "logs")
    for target in ("/logs/audit.log", "/logs/debug.log"):
        machines.s3("PUT", target, body(target))
    with minio_at("https://s3.example.org", "offsite", machines) as mc:
        mc("mb --with-versioning offsite/photos-copy offsite/logs")
        reader.run("replication status", shows="up to date", wait=True)
        reader.run("replication check", shows="Equal")
        reader.run("put-bucket-replication")
        wait_for_state(machines, "up to date", "logs")
        assert mc("find offsite/logs").split() == [b"offsite/logs/audit.log"]
        mc("pipe offsite/photos-copy/index.txt", b"newer than its source")
        machines.run("replication", "resync", "photos")
        wait_for_state(machines, "held")
        reader.run("--overwrite")
        wait_for_state(machines, "up to date")
        for target in PHOTOS:
            assert mc(f"cat offsite/photos-copy{target.removeprefix('/photos')}") == body(target), target


def sealing(reader: Reader, machines: Machines) -> None:
    machines.use_key_service()
    machines.form()
    reader.run("seal status", shows="sealed")


def sharding(_reader: Reader, machines: Machines) -> None:
    machines.form(1)
    machines.add_group("a", "node-2", "france")
    machines.add_group("b", "node-3", "germany")


def snapshots(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    reader.run("snapshot list", wait=True)
    reader.finish()
    check_photos(machines)
    assert machines.s3("GET", "/trial/2026/fox.jpg") == body("/photos/2026/fox.jpg")


def snapshot_access(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.run("snapshot", "create", "photos", "v1")
    machines.s3("DELETE", "/photos/2026/cat.jpg", status=204)
    reader.run("s3 cp")
    check_photos(machines)


def storage(reader: Reader, machines: Machines) -> None:
    with_three_members(reader, machines)
    machines.run("bucket", "create", "thumbnails")
    for url in ("s3://acme-entangle", "gs://acme-entangle", "az://entangle"):
        reader.values[url] = f"/mnt/{url[:2]}"
        mount(Path(reader.values[url]))


def two_centres(reader: Reader, _machines: Machines) -> None:
    # Both examples use the functions in the page's first block.
    reader.blocks.insert(0, blocks.read(reader.page)[0])
    reader.run_in_one_shell()


def usage(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.s3("PUT", "/photos/2026/owl.jpg", body("owl"), keys=add_key(machines, "photo-app", "--allow", "write:s3://photos"))
    reader.run("ledger log", shows="owl.jpg", wait=True)


def witnesses(reader: Reader, machines: Machines) -> None:
    with_photos(reader, machines)
    machines.run("receipt", "get", "s3://photos/index.txt", "--out", "hello.receipt")
    reader.launch("--listen", shows="--witness")
    reader.run("ledger trust-file")
    machines.stop("node-1")
    machines.start("node-1", "--witness", "http://127.0.0.1:9800=@witness/witness.vkey")
    machines.s3("PUT", "/photos/new", b"new")
    reader.run("status", shows="  cosigned by", wait=True)
    reader.run("--witnessed", wait=True)


SCENARIOS = {
    "access-keys.md": access_keys,
    "access-keys.md#roles": with_photos,
    "backup.md": backup,
    "buckets.md": usage,
    "buckets.md#erase-an-object": erasure,
    "buckets.md#static-websites": with_its_own_node,
    "cluster.md": in_one_shell,
    "disks.md": disks,
    "encryption.md": sealing,
    "groups.md": in_one_shell,
    "groups.md#sharded-buckets": sharding,
    "groups.md#move-a-bucket": moves,
    "health.md": health,
    "health.md#monitoring": with_three_members,
    "health.md#inspect-the-links": mesh,
    "https.md": gateways,
    "layouts.md": in_one_shell,
    "migrate.md": migrate,
    "notifications.md": notifications,
    "receipts.md": receipts,
    "receipts.md#witnesses": witnesses,
    "receipts.md#the-archive": archive,
    "replication.md": replication,
    "single-node.md": with_its_own_node,
    "sites.md": in_one_shell,
    "sites.md#two-data-centres": two_centres,
    "snapshots.md": snapshots,
    "snapshots.md#read-a-snapshot": snapshot_access,
    "storage.md": erasure_coding,
    "storage.md#the-inline-limit": storage,
    "tuning.md": autopilot,
    "tuning.md#set-leases-and-homes-by-hand": leases,
    "tuning.md#load-testing": with_photos,
}
