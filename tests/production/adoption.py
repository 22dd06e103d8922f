"""Builds a cluster with the production guide of release 0.5.0, and moves it to the cluster file while an application writes."""

import re
import subprocess
from pathlib import Path

import store
from deployment import ENDPOINT, KIT, MEMBERS, Deployment, announce, with_store
from harness.polling import until
from pages import DOCS, Page

RELEASE = "0.5.0"
HEADING = "Move to the cluster file"


def adoption(deployment: Deployment) -> None:
    shell, files = deployment.shell, deployment.files
    follow_old_guide(deployment)
    photos = deployment.photos()
    objects = photos.write_all_sizes("before", 2)
    shell.run("systemctl start entangle-backup.service")
    old_backup = shell.run(f"entangle backup list --from s3://{store.BUCKET}/entangle {store_flags()} --key-file /etc/entangle/backup/backup.key").split()[0]

    announce(HEADING)
    page, before = Page("upgrading.md"), deployment.invocations()
    (files / "entangle.toml").write_text(with_store(page.section(HEADING, "toml")))
    with photos.writing("adoption") as written:
        until("the application writes", lambda: len(written) >= 4)
        shell.run(page.section(HEADING))
        shell.run(deployment.page.section("Store the recovery kit"))
        deployment.wait_for_task("backup")
        count = len(written)
        until("the application still writes", lambda: len(written) >= count + 4)
    assert deployment.invocations() == before, "a member has restarted"
    assert not photos.retries, f"the application had to retry {dict(photos.retries)}"
    print(f"ok: {len(written)} writes during the adoption, and no retry")
    deployment.wait_healthy()
    shell.run(f"entangle login {ENDPOINT} --keys keys")
    shell.run(deployment.page.section("Practise a restore"))
    assert old_backup in shell.run(f"entangle backup list --kit {KIT}")

    # A node reads the file only when it starts.
    for name in MEMBERS:
        deployment.on(name, "systemctl restart entangle && entangle up")
        deployment.wait_healthy()
    photos.check(objects | written)


def follow_old_guide(deployment: Deployment) -> None:
    """With this build's package. The only change to the commands is the address of the backups' store."""
    page = Page(old_guide(deployment.network.directory))
    (deployment.files / "store.env").write_text(store.credentials(page.section("Schedule backups", "ini")))
    for heading in ("Run in production", "Create a certificate", "Install the members", "Form the cluster", "Add the load balancer", "Schedule backups"):
        announce(f"{RELEASE}: {heading}")
        commands = page.section(heading)
        assert commands.count(f"s3://{store.BUCKET}") == commands.count("--store-credentials store.env"), "a command would go to Amazon"
        output = deployment.shell.run(commands.replace("--store-credentials store.env", store_flags()))
        if "photo-app" in commands:
            deployment.application_keys = "photo-app", re.findall(r"secret key +(\S+)", output)[0]


def old_guide(directory: Path) -> Path:
    commit = (DOCS.parent / "tests/releases" / RELEASE / "commit").read_text().strip()
    path = directory / "old-guide.md"
    path.write_bytes(subprocess.check_output(["git", "-c", "safe.directory=*", "show", f"{commit}:docs/production.md"], cwd=DOCS))
    return path


def store_flags() -> str:
    return f"--store-endpoint {store.ACCOUNT.url} --store-credentials store.env"
