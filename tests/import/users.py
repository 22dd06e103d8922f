"""MinIO's users, groups, service accounts and policies, and the requests that show what each key may do."""

import json
import subprocess

from harness.signing import Account
from s3 import Client, content_md5
from servers import mc_environment


def statement(effect, actions, *resources, **more):
    return {"Effect": effect, "Action": actions.split(), "Resource": [f"arn:aws:s3:::{resource}" for resource in resources], **more}


POLICIES = {
    "home": [
        statement("Allow", "s3:GetObject s3:PutObject", "plain/home/${aws:username}/*"),
        statement("Allow", "s3:ListBucket", "plain", Condition={"StringLike": {"s3:prefix": ["home/${aws:username}/*"]}}),
    ],
    # MinIO matches `plain/*` with the bucket too.
    "plain-only": [statement("Allow", "s3:*", "plain/*")],
    # In MinIO these denials include versions.
    "no-private": [statement("Deny", "s3:GetObject s3:DeleteObject", "plain/private/*")],
    "no-listing": [statement("Deny", "s3:ListBucket", "plain/*")],
    "no-secrets": [statement("Deny", "s3:*", "plain/private/*")],
    # Without its denial, which Entangle cannot evaluate, this policy would allow everything.
    "untranslatable": [
        statement("Allow", "s3:*", "*"),
        statement("Deny", "s3:*", "*", Condition={"StringNotEquals": {"ldap:username": ["nobody"]}}),
    ],
    "operator": [{"Effect": "Allow", "Action": ["admin:ServerInfo"]}, statement("Allow", "s3:GetObject", "plain/*")],
}
# MinIO applies a bucket policy only to anonymous clients.
BUCKET_POLICY = [
    statement("Allow", "s3:GetObject", "plain/public/*", Principal="*"),
    statement("Deny", "s3:GetObject", "plain/public/page", "plain/home/*", Principal="*"),
    statement("Allow", "s3:GetObject", "plain/private/*", Principal={"AWS": ["no-policy"]}),
]
USERS = {
    "alice": ["home"],
    "bob": ["home"],
    "reader": ["readonly"],
    "writer": ["readwrite", "no-private"],
    "guarded": ["readwrite", "no-secrets"],
    "uploader": ["writeonly"],
    "tenant": ["plain-only"],
    "blind": ["plain-only", "no-listing"],
    "operator": ["operator"],
    "boss": ["consoleAdmin"],
    "member": [],
    "former-member": [],
    "no-policy": [],
    "disabled": ["readwrite"],
    "ldap-bound": ["untranslatable"],
    "orphan": ["readonly"],
    "taken": ["readwrite"],
}
SERVICE_ACCOUNTS = {
    "alice-app": ("alice", None),
    "writer-narrow": ("writer", [statement("Allow", "s3:GetObject", "plain/home/*", "plain/private/*")]),
    "reader-greedy": ("reader", [statement("Allow", "s3:*", "*")]),
    "writer-off": ("writer", None),
    "disabled-app": ("disabled", None),
    "root-app": (None, [statement("Allow", "s3:GetObject", "plain/private/*")]),
}
KEYS = [*USERS, *SERVICE_ACCOUNTS]


def account_of(store, key):
    return Account(store.port, key, f"secret-of-{key}")


def create(work, source):
    """Creates the identities, and returns the path of MinIO's export."""

    def mc(*arguments):
        command = ["mc", "admin", *map(str, arguments)]
        done = subprocess.run(command, env=mc_environment(work, old=source), cwd=work, capture_output=True, check=False)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)

    def policy_file(statements):
        (work / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        return work / "policy.json"

    for name, statements in POLICIES.items():
        mc("policy", "create", "old", name, policy_file(statements))
    for name, policies in USERS.items():
        mc("user", "add", "old", *account_of(source, name)[1:])
        if policies:
            mc("policy", "attach", "old", *policies, "--user", name)
    for group, member in (("staff", "member"), ("alumni", "former-member")):
        mc("group", "add", "old", group, member)
        mc("policy", "attach", "old", "readwrite", "--group", group)
    mc("group", "disable", "old", "alumni")
    for name, (parent, statements) in SERVICE_ACCOUNTS.items():
        flags = ["--access-key", name, "--secret-key", account_of(source, name).secret_key]
        flags += ["--policy", policy_file(statements)] if statements else []
        mc("user", "svcacct", "add", "old", parent or source.access_key, *flags)
    mc("user", "svcacct", "disable", "old", "writer-off")
    mc("user", "disable", "old", "disabled")
    mc("cluster", "iam", "export", "old")
    return work / "old-iam-info.zip"


def allowed(store, key):
    """The names of the probes that a store lets a key make. They leave no object behind."""
    client, root = Client(account_of(store, key)), Client(store)
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    probes = {
        "read private": ("GET", "plain", "private/page"),
        "read private version": ("GET", "plain", "private/page", {"versionId": "null"}),
        "read alice": ("GET", "plain", "home/alice/note"),
        "read alice version": ("GET", "plain", "home/alice/note", {"versionId": "null"}),
        "read bob": ("GET", "plain", "home/bob/note"),
        "read public": ("GET", "plain", "public/other"),
        "read denied public": ("GET", "plain", "public/page", {"versionId": "null"}),
        "read tags": ("GET", "plain", "home/alice/note", {"tagging": ""}),
        "read other bucket": ("GET", "versioned", "special/many-versions"),
        "list": ("GET", "plain", "", {"list-type": 2, "prefix": "private/"}),
        "list alice": ("GET", "plain", "", {"list-type": 2, "prefix": "home/alice/"}),
        "list versions": ("GET", "plain", "", {"versions": "", "prefix": "private/"}),
        "list other bucket": ("GET", "empty", "", {"list-type": 2}),
        "read policy": ("GET", "plain", "", {"policy": ""}),
        "write alice": ("PUT", "plain", "home/alice/probe"),
        "write with tags": ("PUT", "plain", "home/alice/probe", {}, {"x-amz-tagging": "a=b", "x-amz-acl": "private"}),
        "write tags": ("PUT", "plain", "home/alice/probe", {"tagging": ""}, content_md5(tags), tags),
        "delete alice": ("DELETE", "plain", "home/alice/probe"),
        "delete private": ("DELETE", "plain", "private/probe"),
        "delete private version": ("DELETE", "plain", "private/probe", {"versionId": "null"}),
        "create bucket": ("PUT", "probe"),
    }
    statuses = {name: client.send(*request).status for name, request in probes.items()}
    assert all(status < 300 or status in (403, 404) for status in statuses.values()), (key, statuses)
    root.send("DELETE", "plain", "home/alice/probe")
    root.send("DELETE", "probe")
    return {name for name, status in statuses.items() if status != 403}
