"""Generates policies that MinIO accepts."""

import json
import zipfile

BUILT_IN = ["readonly", "readwrite", "writeonly", "diagnostics", "consoleAdmin"]
ON_OBJECTS = [
    "GetObject", "GetObjectVersion", "PutObject", "DeleteObject", "DeleteObjectVersion", "GetObjectTagging", "PutObjectTagging",
    "DeleteObjectTagging", "GetObjectVersionTagging", "PutObjectVersionTagging", "DeleteObjectVersionTagging", "GetObjectAttributes",
    "GetObjectVersionAttributes", "AbortMultipartUpload", "ListMultipartUploadParts", "GetObjectRetention", "PutObjectRetention",
    "GetObjectLegalHold", "PutObjectLegalHold", "BypassGovernanceRetention",
]
ON_BUCKETS = [
    "ListBucket", "ListBucketVersions", "ListAllMyBuckets", "GetBucketLocation", "ListBucketMultipartUploads", "ListenBucketNotification",
    "CreateBucket", "DeleteBucket", "DeleteBucketPolicy", "GetBucketPolicyStatus", "DeleteBucketCors",
    *(verb + setting for verb in ("Get", "Put") for setting in (
        "BucketPolicy", "BucketCors", "BucketNotification", "BucketTagging", "BucketVersioning", "BucketObjectLockConfiguration",
        "EncryptionConfiguration", "LifecycleConfiguration", "ReplicationConfiguration")),
]
WILDCARDS = ["*", "*", "Get*", "Put*", "List*", "Delete*", "*Object", "GetObject*", "*Version", "*Tagging", "?etObject", "*Bucket*"]
IN_BUCKET = ["", "/*", "/*", "*", "/", "/open/*", "/secret/*", "/secret/b.csv", "/*.csv", "/????/*", "/open"]
ACROSS_BUCKETS = ["*", "*", "*/*", "*-logs", "*-logs/*", "*/secret/*", "*open*", "dat?", "data?", "d*/open/*", "data/${aws:username}/*"]
STRING_OPERATORS = [f"String{negation}{test}" for negation in ("", "Not") for test in ("Equals", "Like", "EqualsIgnoreCase")]
# Each key with the actions that MinIO accepts it for, besides `s3:*`, and some values.
TEXT_KEYS = {
    "aws:Referer": (None, ["https://a.example/", "https://*", "*", ""]),
    "aws:UserAgent": (None, ["probe", "PROBE", "*", ""]),
    "aws:username": (None, ["user-1*", "user-20", "*"]),
    "s3:authType": (None, ["REST-HEADER", "POST", "*"]),
    "s3:signatureversion": (None, ["AWS4-HMAC-SHA256", "AWS"]),
    "s3:prefix": (["ListBucket", "ListBucketVersions"], ["open/", "open/*", "", "*"]),
    "s3:delimiter": (["ListBucket"], ["/", ""]),
    "s3:x-amz-server-side-encryption": (["PutObject"], ["AES256"]),
    "s3:x-amz-storage-class": (["PutObject"], ["STANDARD", "REDUCED_REDUNDANCY"]),
    "s3:x-amz-copy-source": (["PutObject"], ["data/open/*", "data/open/a.txt"]),
    "s3:ExistingObjectTag/class": (["GetObject", "GetObjectTagging", "PutObjectTagging", "DeleteObjectTagging"], ["high", "low"]),
    "s3:RequestObjectTag/class": (["PutObject", "PutObjectTagging"], ["high", "low"]),
    "s3:RequestObjectTagKeys": (["PutObject", "PutObjectTagging"], ["class", "other"]),
}
OTHER_CONDITIONS = [
    (None, ["IpAddress", "NotIpAddress"], "aws:SourceIp", ["127.0.0.0/8", "192.0.2.0/24"]),
    (None, ["Bool"], "aws:SecureTransport", ["true", "false"]),
    (None, ["DateLessThan", "DateGreaterThan"], "aws:CurrentTime", ["2020-01-01T00:00:00Z", "2200-01-01T00:00:00Z"]),
    (["ListBucket"], ["NumericLessThanEquals", "NumericNotEquals", "NumericGreaterThan"], "s3:max-keys", ["1", "5"]),
]


def condition(chance):
    """A condition, and the actions that can have it; None for all."""
    if chance.random() < 0.25:
        actions, operators, key, values = chance.choice(OTHER_CONDITIONS)
        return {chance.choice(operators): {key: chance.choice(values)}}, actions
    key, (actions, values) = chance.choice(list(TEXT_KEYS.items()))
    if chance.random() < 0.2:
        return {"Null": {key: chance.choice([True, False])}}, actions
    operator = chance.choice(["", "", "ForAllValues:", "ForAnyValue:"]) + chance.choice(STRING_OPERATORS)
    return {operator: {key: sorted(set(chance.choices(values, k=2)))}}, actions


def statement(chance, effect, resources):
    made = {"Effect": effect}
    names = chance.choices(chance.choice([ON_OBJECTS[:5] + ON_BUCKETS[:4], ON_OBJECTS, ON_BUCKETS, WILDCARDS]), k=chance.randint(1, 5))
    if chance.random() < 0.4:
        made["Condition"], actions = condition(chance)
        names = chance.choice([["*"], chance.choices(actions or ["GetObject", "PutObject", "DeleteObject", "ListBucket"], k=3)])
    # MinIO accepts NotAction, but then fails to read its own stored policy.
    made["Action"] = sorted({f"s3:{name}" for name in names})
    arns = {f"arn:aws:s3:::{resource}" for resource in chance.choices(resources, k=chance.randint(1, 4))}
    made["NotResource" if chance.random() < 0.1 else "Resource"] = sorted(arns)
    return made


def policy(chance, bucket=None):
    """The policy of a bucket, or else of a user."""
    resources = [name + rest for name in ([bucket] if bucket else ["data", "data-logs"]) for rest in IN_BUCKET]
    resources += [] if bucket else ACROSS_BUCKETS
    effects = ["Allow"] * chance.randint(1, 3) + ["Deny"] * chance.randint(0, 2)
    statements = [statement(chance, effect, resources) for effect in effects]
    if "Deny" in effects and chance.random() < 0.4:
        statements[0] = {"Effect": "Allow", "Action": ["s3:*"], "Resource": [f"arn:aws:s3:::{bucket or ''}*"]}
    return {"Version": "2012-10-17", "Statement": [each | ({"Principal": "*"} if bucket else {}) for each in statements]}


def write_identities(path, chance, count):
    """Writes an archive for `mc admin cluster iam import`, and returns the policies of each key."""
    policies = {f"policy-{number}": policy(chance) for number in range(count)}
    attached = {name.replace("policy", "user"): name for name in policies} | {f"user-{name}": name for name in BUILT_IN}
    described = {user: [policies.get(name, name)] for user, name in attached.items()} | {"nobody": []}
    users = {user: {"secretKey": f"secret-of-{user}", "status": "enabled"} for user in described}
    groups, group_policies, accounts = {}, {}, {}
    for user in list(attached)[:count:10]:
        name = chance.choice([*policies, *BUILT_IN])
        groups[f"group-{user}"] = {"version": 1, "status": "enabled", "members": [user]}
        group_policies[f"group-{user}"] = {"version": 1, "policy": name}
        described[user].append(policies.get(name, name))
    for number, parent in enumerate(chance.choices(list(attached), k=count // 10) + ["user-readwrite"] * 3):
        key, own = f"account-{number}", policy(chance)
        accounts[key] = {"parent": parent, "accessKey": key, "secretKey": f"secret-of-{key}", "sessionPolicy": own, "status": "on"}
        described[key] = [own, *described[parent]]
    mappings = {user: {"version": 1, "policy": name} for user, name in attached.items()}
    files = {"policies": policies, "users": users, "groups": groups, "svcaccts": accounts}
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in (files | {"user_mappings": mappings, "group_mappings": group_policies}).items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(content))
    return described
