"""The node that sends copies, the stores that receive them, and the programs that are run against both."""

import contextlib
import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from buckets import Bucket, parse
from harness import nodes, peers, processes
from harness.polling import until
from harness.ports import free_port
from harness.signing import Account, Keys

STORE_KEYS = "STOREROOTKEY", "store-root-secret-0123456789"
# As docs/replication.md lists them.
RIGHTS = ("s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload")
RIGHTS += ("s3:GetObjectTagging", "s3:PutObjectTagging", "s3:DeleteObjectTagging")
RIGHTS_WITH_DELETIONS = (*RIGHTS, "s3:DeleteObject")
PATIENCE_S = 240


@dataclass
class Store:
    name: str
    root: Account
    # Returns a key with these rights in these buckets, if the check can make one at this store.
    add_key: Callable[[list[str], tuple[str, ...]], Keys] = lambda *_: STORE_KEYS
    ca: Path | None = None

    @property
    def url(self):
        return self.root.url.replace("http:", "https:") if self.ca else self.root.url

    def bucket(self, name):
        return Bucket(self.root, name, self.ca)

    def bucket_names(self):
        return {name.text for name in parse(self.bucket("").ok("GET")).iterfind("Buckets/Bucket/Name")}


class Source:
    """The node whose buckets are copied."""

    def __init__(self, program, account):
        self.program, self.account, self.work = program, account, program.directory

    def bucket(self, name):
        return Bucket(self.account, name)

    def run(self, *arguments):
        return self.program.json(*arguments, "--endpoint", self.account.url)

    def credentials_file(self, keys):
        path = self.work / f"{keys[0]}.credentials"
        path.touch(0o600)
        path.write_text(f"[default]\naws_access_key_id = {keys[0]}\naws_secret_access_key = {keys[1]}\n")
        return path

    def aws(self, *arguments):
        variables = {"AWS_ACCESS_KEY_ID": self.account.access_key, "AWS_SECRET_ACCESS_KEY": self.account.secret_key}
        return run(["aws", "--endpoint-url", self.account.url, "--region", "us-east-1", *arguments], variables)

    def status(self, bucket):
        (copy,) = self.run("replication", "status", bucket)["copies"]
        return copy

    def wait_for(self, bucket, what, condition):
        try:
            until(f"the copy of {bucket} {what}", lambda: condition(self.status(bucket)), PATIENCE_S, pause_s=0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.status(bucket)}") from None

    def wait_copied(self, bucket):
        def is_copied(copy):
            return copy["lag_known"] and copy["compared"] is None and not (copy["lag_ms"] or copy["trouble"] or copy["problems"])

        self.wait_for(bucket, "is up to date", is_copied)

    def differences(self, bucket, *flags):
        """The keys that `replication check` names. Its exit code must agree."""
        try:
            code, report = 0, self.run("replication", "check", bucket, *flags)
        except nodes.CommandError as error:
            if error.returncode != 3:
                raise
            code, report = 3, json.loads(error.stdout)
        (copy,) = report["copies"]
        assert code == (3 if copy["differences"] else 0), (code, report)
        return {difference["key"]: difference["reason"] for difference in copy["differences"]}

    def check_with_rclone(self, bucket, store, copy):
        """Returns the number of objects whose bytes rclone has found equal."""
        variables = {"RCLONE_CONFIG": str(self.work / "rclone.conf")}
        for remote, account, url in (("SOURCE", self.account, self.account.url), ("COPY", store.root, store.url)):
            settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": url, "LIST_URL_ENCODE": "true"}
            settings |= {"ACCESS_KEY_ID": account.access_key, "SECRET_ACCESS_KEY": account.secret_key}
            variables |= {f"RCLONE_CONFIG_{remote}_{name}": value for name, value in settings.items()}
        trust = ["--ca-cert", store.ca] if store.ca else []
        matches = self.work / f"{bucket}.matches"
        run(["rclone", "check", "--download", "--match", matches, *trust, f"source:{bucket}", f"copy:{copy}"], variables)
        return matches.read_bytes().count(b"\n")


@contextlib.contextmanager
def source(work, **variables):
    program = nodes.Program(work)
    with program.node("source") as node:
        program.variables |= variables
        yield Source(program, node.account)


@contextlib.contextmanager
def minio(work):
    root = Account(free_port(), *STORE_KEYS)

    def mc(*arguments):
        alias = f"http://{root.access_key}:{root.secret_key}@127.0.0.1:{root.port}"
        run(["mc", "--config-dir", work / "mc", *arguments], {"MC_HOST_store": alias, "MC_UPDATE": "off"})

    def add_key(buckets, rights):
        name, secret = f"copier-{buckets[0]}", "copier-secret-0123456789"
        resources = [f"arn:aws:s3:::{bucket}{objects}" for bucket in buckets for objects in ("", "/*")]
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": rights, "Resource": resources}]}
        (work / "policy.json").write_text(json.dumps(policy))
        mc("admin", "policy", "create", "store", name, work / "policy.json")
        mc("admin", "user", "add", "store", name, secret)
        mc("admin", "policy", "attach", "store", name, "--user", name)
        return name, secret

    print(run([peers.MINIO, "--version"]).splitlines()[0])
    with peers.serving(root, work / "minio.log", peers.minio(root, [work / "minio"], work / "certs")):
        yield Store("MinIO", root, add_key)


@contextlib.contextmanager
def seaweedfs(work):
    root = Account(free_port(), *STORE_KEYS)
    print("SeaweedFS", run([peers.SEAWEEDFS, "version"]).splitlines()[0])
    with peers.serving(root, work / "weed.log", peers.seaweedfs(root, work / "weed", volume_mb=256)):
        yield Store("SeaweedFS", root)


@contextlib.contextmanager
def entangle_with_https(work):
    certificate, key = work / "store.crt", work / "store.key"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=store -addext subjectAltName=IP:127.0.0.1"
    run([*request.split(), "-addext", "basicConstraints=critical,CA:FALSE", "-keyout", key, "-out", certificate])
    with nodes.Program(work, keys=STORE_KEYS).node("store", "--s3-tls-cert", certificate, "--s3-tls-key", key) as node:
        yield Store("Entangle", node.account, ca=certificate)


def run(command, variables=None):
    words = list(map(str, command))
    done = subprocess.run(words, env=processes.environment(variables), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(words)} exited with code {done.returncode}:\n{done.stderr}{done.stdout}"
    return done.stdout
