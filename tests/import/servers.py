"""The processes of the import checks, all on loopback: MinIO, SeaweedFS and an Entangle node."""

import base64
import contextlib
import json
import os
import subprocess
import time
from pathlib import Path

from harness import nodes, peers
from harness.ports import free_port
from harness.signing import Account

SOURCE_KEYS = "SOURCEROOTKEY", "source-root-secret-0123456789"
TARGET_KEYS = "IMPORTTESTKEY", "import-test-secret-0123456789"


def minio(work, data):
    account = Account(free_port(), *SOURCE_KEYS)
    environment = {
        "MINIO_KMS_SECRET_KEY": "test:" + base64.b64encode(bytes(range(32))).decode(),
        "MINIO_SCANNER_SPEED": "slowest",
        # By default MinIO derives the limit from the machine's memory, and refuses requests above it.
        "MINIO_API_REQUESTS_MAX": "1000",
    }
    return peers.serving(account, work / "minio.log", peers.minio(account, [Path(data).resolve()], work / "certs", **environment))


def seaweedfs(work):
    account = Account(free_port(), *SOURCE_KEYS)
    return peers.serving(account, work / "weed.log", peers.seaweedfs(account, work / "weed", volume_mb=256))


@contextlib.contextmanager
def entangle(work):
    with nodes.Program(work, keys=TARGET_KEYS).node("entangle") as node:
        yield node.account


def cli(account, *arguments):
    """Runs a command of Entangle, and returns its JSON, which has `ok`."""
    return nodes.Program(Path(), keys=account.keys).json(*arguments, "--endpoint", account.url, check=False)


def mc_environment(work, **aliases):
    hosts = {f"MC_HOST_{name}": f"http://{each.access_key}:{each.secret_key}@127.0.0.1:{each.port}" for name, each in aliases.items()}
    return os.environ | hosts | {"MC_CONFIG_DIR": str(work / "mc"), "MC_UPDATE": "off"}


class Import:
    """A running `entangle import`."""

    def __init__(self, work, source, target, *flags):
        keys = {"ENTANGLE_SOURCE_ACCESS_KEY": source.access_key, "ENTANGLE_SOURCE_SECRET_KEY": source.secret_key}
        command = [os.environ["NODE_BINARY"], "--json", "import", source.url, "--endpoint", target.url, *map(str, flags)]
        self.output = work / "import.json"
        with open(self.output, "w") as output, open(work / "import.log", "a") as log:
            self.process = subprocess.Popen(command, stdout=output, stderr=log, env=os.environ | nodes.credentials(target.keys) | keys)

    def finish(self):
        """Waits, and returns the report with the exit code and the peak of resident memory."""
        peak_kib = 0
        while self.process.poll() is None:
            # The peak from wait4 would include the memory of this script, which the child had before exec.
            with contextlib.suppress(OSError), open(f"/proc/{self.process.pid}/status") as status:
                peak_kib = max([peak_kib, *(int(line.split()[1]) for line in status if line.startswith("VmHWM"))])
            time.sleep(0.02)
        return json.loads(self.output.read_text()) | {"exit": self.process.returncode, "peak_mib": peak_kib / 1024}
