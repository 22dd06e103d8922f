"""Seals a node with real programs as its key service, restarts it, and takes the key away. run.sh installs them."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

import boto3
from harness import processes
from harness.nodes import serve_command, temporary_cluster
from harness.polling import eventually, until
from harness.ports import free_port, is_listening

SCRIPT = Path(__file__).resolve().parents[2] / "deploy/kms/systemd-creds"


@contextlib.contextmanager
def server(cluster, port, *command):
    process = processes.spawn(cluster.directory / "service.log", command, {"HOME": str(cluster.directory)})
    try:
        until("the key service listens", lambda: is_listening(port))
        yield f"http://127.0.0.1:{port}"
    finally:
        processes.kill(process)


def post(url, body):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
        return json.loads(response.read() or "null")


def seal(cluster, key, **settings):
    cluster.variables |= {f"ENTANGLE_KMS_{name.upper()}": str(value) for name, value in settings.items()}
    cluster.add_member("node")
    assert cluster.request("node", "PUT", "/photos").status == 200
    assert cluster.request("node", "PUT", "/photos/cat", b"a cat", {"x-amz-server-side-encryption": "AES256"}).status == 200
    cluster.run("seal", "on", "--key", key, "--recovery", cluster.run("seal", "recovery-key", "recovery.key").strip())
    restart(cluster)


def restart(cluster, *flags):
    cluster.kill("node")
    assert (cluster.directory / "node-keys/cluster.key").read_text().startswith("entangle-sealed-file")
    cluster.serve("node", *flags)
    cluster.wait_ready("node")
    assert cluster.request("node", "GET", "/photos/cat").body == b"a cat"


def expect_blocked(cluster, reason):
    (member,) = cluster.json("seal", "status", check=False)["members"]
    assert member["state"] == "blocked" and reason in member["problem"], member
    print(" ", member["problem"])


def aws(cluster):
    port, file = free_port(), cluster.directory / "aws.env"
    with server(cluster, port, "moto_server", "--host", "127.0.0.1", "--port", port) as url:
        session = boto3.Session("test", "test", region_name="eu-west-2")
        kms = session.client("kms", endpoint_url=url)
        old, new = (kms.create_key()["KeyMetadata"] for _ in range(2))
        kms.create_alias(AliasName="alias/seal", TargetKeyId=old["KeyId"])
        file.write_text("AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=test\nAWS_REGION=eu-west-2\n")
        seal(cluster, "alias/seal", service="aws", url=url, credentials=file)
        kms.update_alias(AliasName="alias/seal", TargetKeyId=new["KeyId"])
        restart(cluster)
        cluster.run("seal", "on", "--key", new["Arn"])
        kms.disable_key(KeyId=new["KeyId"])
        expect_blocked(cluster, "DisabledException")
        kms.enable_key(KeyId=new["KeyId"])

        # From here on, moto verifies signatures and policies.
        iam = session.client("iam", endpoint_url=url)
        iam.create_user(UserName="node")
        statement = {"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Decrypt"], "Resource": "*"}
        iam.put_user_policy(UserName="node", PolicyName="seal", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        key = iam.create_access_key(UserName="node")["AccessKey"]
        post(f"{url}/moto-api/reset-auth", 0)
        file.write_text(f"AWS_ACCESS_KEY_ID={key['AccessKeyId']}\nAWS_SECRET_ACCESS_KEY=wrong\n")
        expect_blocked(cluster, "AWS KMS returned")
        file.write_text(f"AWS_ACCESS_KEY_ID={key['AccessKeyId']}\nAWS_SECRET_ACCESS_KEY={key['SecretAccessKey']}\n")
        cluster.run("seal", "on")
    expect_blocked(cluster, "cannot be reached")


def transit(cluster):
    port, token, ca = free_port(), cluster.directory / "token", cluster.directory / "vault-ca.pem"
    url = f"https://127.0.0.1:{port}"
    variables = processes.environment({"VAULT_ADDR": url, "VAULT_TOKEN": "root", "VAULT_CACERT": str(ca), "HOME": str(cluster.directory)})

    def vault(line, text=""):
        return subprocess.run(["vault", *line.split()], input=text, env=variables, stdout=subprocess.PIPE, text=True, check=True).stdout

    flags = ["-dev-tls", f"-dev-tls-cert-dir={cluster.directory}", f"-dev-listen-address=127.0.0.1:{port}", "-dev-root-token-id=root"]
    with server(cluster, port, "vault", "server", *flags):
        eventually("Vault is ready", lambda: vault("secrets enable transit"), pause_s=1)
        vault("write -f transit/keys/seal")
        policy = "".join(f'path "transit/{route}/seal" {{ capabilities = ["update"] }}\n' for route in ("encrypt", "decrypt"))
        vault("policy write node -", policy)
        token.write_text(vault("token create -policy=node -field=token") + "\r\n")
        seal(cluster, "seal", service="transit", url=f"{url}/v1/transit", credentials=token, ca=ca)
        assert "permission denied" in cluster.run("seal", "on", "--key", "other", check=False)
        vault("write -f transit/keys/seal/rotate")
        restart(cluster)
        vault("write transit/keys/seal/config min_decryption_version=2")
        expect_blocked(cluster, "disallowed by policy")
        cluster.run("seal", "on")
        vault(f"token revoke {token.read_text()}")
        expect_blocked(cluster, "invalid token")
        token.write_text(vault("token create -policy=node -field=token"))
        cluster.run("seal", "status")
        vault("write transit/keys/seal/config deletion_allowed=true")
        vault("delete transit/keys/seal")
        expect_blocked(cluster, "key not found")
        vault("operator seal")
        expect_blocked(cluster, "503")


def command(cluster):
    secret = cluster.directory / "credential.secret"
    cluster.variables["SYSTEMD_CREDENTIAL_SECRET"] = str(secret)
    seal(cluster, "seal", service="command", command=f"{SCRIPT},host")
    secret.unlink()
    expect_blocked(cluster, "systemd-creds failed")


def newer_systemd():
    """From systemd 256 on, systemd-creds does the work itself only if it runs as root. A stand-in of it checks that."""
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory, "systemd-creds")
        program.write_text('#!/bin/sh\nif [ "$1" = --version ]; then echo "systemd 257 (257.1)"; else [ "$(id -u)" = 0 ] && cat; fi\n')
        for path in (program, program.parent, Path(shutil.copy(SCRIPT, program.with_name("script")))):
            path.chmod(0o755)
        user = 65534 if os.geteuid() == 0 else None
        for verb in ("wrap", "unwrap"):
            words, variables = [program.with_name("script"), verb, "seal"], {"PATH": f"{directory}:{os.defpath}"}
            assert subprocess.check_output(words, input=b"secret", env=variables, user=user, cwd=directory) == b"secret"


def interruptions(cluster):
    """Kills a node at each file of a rotation of the cluster's keys, and another during its join."""
    cluster.variables["SYSTEMD_CREDENTIAL_SECRET"] = str(cluster.directory / "credential.secret")
    seal(cluster, "seal", service="command", command=f"{SCRIPT},host")
    for name in ("rotated.keys", "authority-previous.crt", "authority.key", "authority.crt", "mesh-next.crt", "mesh.key", "mesh.crt"):
        # A directory in the place of the temporary file stops the rotation there.
        obstacle = cluster.directory / f"node-keys/{name}.partial"
        obstacle.mkdir()
        rotating = processes.spawn(cluster.directory / "rotate.log", [cluster.binary, "cluster", "rotate-keys"], cluster.environment())
        until(f"the rotation fails at {name}", lambda name=name: name in cluster.run("jobs", check=False))
        processes.kill(rotating, cluster.processes["node"])
        obstacle.rmdir()
        restart(cluster)
        cluster.retry("cluster", "rotate-keys")
        cluster.run("seal", "status")

    flags, log = ["--name", "new", "--join", cluster.token()], cluster.directory / "join.log"
    words = serve_command(cluster.binary, cluster.directory / "new", "--admin", "off", "--mesh", cluster.mesh("new"), *flags)
    joining = processes.spawn(log, [*words, "--kms-command", "/bin/false"], cluster.variables)
    try:
        until("the new node waits", lambda: "waiting for the key service" in log.read_text())
    finally:
        processes.kill(joining)
    assert not (cluster.directory / "new-keys/cluster.key").exists()
    cluster.serve("new", *flags)
    cluster.retry("cluster", "add", "new")
    cluster.retry("seal", "status")


if __name__ == "__main__":
    newer_systemd()
    for scenario in (aws, transit, command, interruptions):
        if scenario.__name__ in sys.argv or len(sys.argv) == 1:
            with temporary_cluster() as nodes:
                scenario(nodes)
                restart(nodes, "--seal-recovery-file", nodes.directory / "recovery.key")
            print(f"{scenario.__name__}: passed")
