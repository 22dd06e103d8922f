"""The processes of the import checks, all on loopback: MinIO, SeaweedFS and an Entangle node."""

import base64
import contextlib
import json
import os
import socket
import subprocess
import time

from s3 import Account, Client

SOURCE_KEYS = "SOURCEROOTKEY", "source-root-secret-0123456789"
TARGET_KEYS = "IMPORTTESTKEY", "import-test-secret-0123456789"


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def until(condition, what, seconds=600):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


@contextlib.contextmanager
def server(account, log, command, environment):
    def is_ready():
        assert process.poll() is None, f"{command[0]} exited:\n{log.read_text()[-2000:]}"
        with contextlib.suppress(OSError):
            return Client(account).send("GET").status == 200

    with open(log, "a") as output:
        process = subprocess.Popen(list(map(str, command)), stdout=output, stderr=output, env=os.environ | environment)
    try:
        until(is_ready, f"{command[0]} serves requests")
        yield account
    finally:
        process.kill()
        process.wait()


def minio(work, data):
    account = Account(*free_ports(1), *SOURCE_KEYS)
    environment = {
        "MINIO_ROOT_USER": account.access_key,
        "MINIO_ROOT_PASSWORD": account.secret_key,
        "MINIO_KMS_SECRET_KEY": "test:" + base64.b64encode(bytes(range(32))).decode(),
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_SCANNER_SPEED": "slowest",
        # By default MinIO derives the limit from the machine's memory, and refuses requests above it.
        "MINIO_API_REQUESTS_MAX": "1000",
    }
    command = ["minio", "server", data, "--address", f"127.0.0.1:{account.port}", "--certs-dir", work / "certs"]
    return server(account, work / "minio.log", command, environment)


def seaweedfs(work):
    services = ["master.port", "volume.port", "filer.port", "s3.port"]
    ports = dict(zip(services + [f"{name}.grpc" for name in services], free_ports(8), strict=True))
    account = Account(ports["s3.port"], *SOURCE_KEYS)
    (work / "weed").mkdir()
    command = ["weed", "server", f"-dir={work / 'weed'}", "-ip=127.0.0.1", "-master.telemetry=false", "-s3", "-s3.port.iceberg=0"]
    command += ["-master.volumeSizeLimitMB=256", "-volume.max=100", *(f"-{name}={port}" for name, port in ports.items())]
    return server(account, work / "weed.log", command, {"AWS_ACCESS_KEY_ID": account.access_key, "AWS_SECRET_ACCESS_KEY": account.secret_key})


def entangle(work, name="entangle"):
    account = Account(*free_ports(1), *TARGET_KEYS)
    command = [os.environ["NODE_BINARY"], "serve", "--data", work / name, "--s3", f"127.0.0.1:{account.port}", "--admin", "off"]
    return server(account, work / f"{name}.log", command, credentials(account))


def credentials(account):
    return {"ENTANGLE_ACCESS_KEY": account.access_key, "ENTANGLE_SECRET_KEY": account.secret_key}


def cli(account, *arguments):
    """Runs a command of Entangle, and returns its JSON, which has `ok`."""
    command = [os.environ["NODE_BINARY"], "--json", *map(str, arguments), "--endpoint", account.url]
    return json.loads(subprocess.run(command, capture_output=True, env=os.environ | credentials(account), check=False).stdout)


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
            self.process = subprocess.Popen(command, stdout=output, stderr=log, env=os.environ | credentials(target) | keys)

    def finish(self):
        """Waits, and returns the report with the exit code and the peak of resident memory."""
        peak_kib = 0
        while self.process.poll() is None:
            # The peak from wait4 would include the memory of this script, which the child had before exec.
            with contextlib.suppress(OSError), open(f"/proc/{self.process.pid}/status") as status:
                peak_kib = max([peak_kib, *(int(line.split()[1]) for line in status if line.startswith("VmHWM"))])
            time.sleep(0.02)
        return json.loads(self.output.read_text()) | {"exit": self.process.returncode, "peak_mib": peak_kib / 1024}
