"""Fills a source store with objects and bucket settings of every kind that an import must keep."""

import json
import multiprocessing
import random
from urllib.parse import urlencode

from s3 import Client, content_md5

PROCESSES = 8
MIB = 1 << 20
ODD_KEYS = [
    "with space",
    " leading and trailing ",
    "plus+sign",
    "percent%20and%2Fescapes%",
    "query?a=b&c=d#fragment",
    "xml<tag>&amp;\"quotes'",
    "back\\slash",
    "tab\tand\nnewline",
    "carriage\rreturn",
    "control\x01\x7f",
    "caf\u00e9",
    "cafe\u0301",
    "\u65e5\u672c\u8a9e/\u30d5\u30a1\u30a4\u30eb",
    "\U0001f600 astral",
    "\uff5e sorts before astral in UTF-8",
    "folder/",
    "folder/inside",
    "folder-beside",
    "folder.beside",
    "empty-folder/",
    ".hidden",
    "dots...",
    "~!@$^*()[]{}|;:,=`",
    "null",
    "/".join(["k" * 204] * 5),
]
LIFECYCLE = """<LifecycleConfiguration>
<Rule><ID>logs</ID><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>3650</Days></Expiration></Rule>
<Rule><ID>paused</ID><Status>Disabled</Status><Filter><Prefix>tmp/</Prefix></Filter><Expiration><Days>1</Days></Expiration></Rule>
<Rule><ID>old</ID><Status>Enabled</Status><Filter><And><Prefix>a/</Prefix><Tag><Key>k</Key><Value>v</Value></Tag></And></Filter>
<NoncurrentVersionExpiration><NoncurrentDays>900</NoncurrentDays></NoncurrentVersionExpiration></Rule>
</LifecycleConfiguration>"""
DEFAULT_RETENTION = """<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>
<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>30</Days></DefaultRetention></Rule></ObjectLockConfiguration>"""
ENCRYPTION = """<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>
</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"""
PUBLIC_READ = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::plain/public/*"]}


def fill(account, keys, is_minio=True):
    """Writes `keys` keys, a part of them with several versions, and a few dozen special cases."""
    client = Client(account)
    for bucket in ("plain", "versioned", "suspended", "odd-keys", "empty"):
        client.ok("PUT", bucket)
    client.ok("PUT", "locked", headers={"x-amz-bucket-object-lock-enabled": "true"})
    counts = {"versioned": keys * 30 // 100, "suspended": keys * 2 // 100, "locked": keys * 8 // 100}
    counts["plain"] = keys - sum(counts.values())

    # Objects that predate versioning have the version ID "null".
    in_parallel(account, write_once, "versioned", range(0, counts["versioned"], 20))
    in_parallel(account, write_once, "suspended", range(0, counts["suspended"], 2))
    client.ok("PUT", "versioned", "special/null-large", body=random.randbytes(9 * MIB + 1))
    write_multipart(client, "versioned", "special/null-multipart", [1000])
    for bucket in ("versioned", "suspended", "odd-keys"):
        set_versioning(client, bucket, "Enabled")
    client.ok("PUT", "versioned", "special/null-large", body=b"newer")
    in_parallel(account, write_once, "plain", range(counts["plain"]))
    in_parallel(account, write_history, "versioned", range(counts["versioned"]))
    in_parallel(account, write_history, "suspended", range(counts["suspended"]))
    in_parallel(account, write_locked, "locked", range(counts["locked"]))
    set_versioning(client, "suspended", "Suspended")
    in_parallel(account, write_history, "suspended", range(0, counts["suspended"], 3))
    write_special_cases(client, is_minio)
    write_settings(client, is_minio)


def key_of(number):
    return f"{number % 7}/{number // 700:04}/object-{number:07}"


def in_parallel(account, write, bucket, numbers):
    with multiprocessing.Pool(PROCESSES) as pool:
        pool.starmap(write_share, [(account, write, bucket, numbers[first::PROCESSES]) for first in range(PROCESSES)])


def write_share(account, write, bucket, numbers):
    client, chance = Client(account), random.Random()
    for number in numbers:
        write(client, chance, bucket, key_of(number))


def write_once(client, chance, bucket, key, headers=None):
    headers = dict(headers or {})
    if chance.random() < 0.3:
        headers |= {"content-type": "text/plain; charset=utf-8", "x-amz-meta-serial": str(chance.getrandbits(40))}
    if chance.random() < 0.1:
        headers["x-amz-tagging"] = urlencode({"team": chance.choice(["red", "a b+c"]), "serial": chance.getrandbits(20)})
    body = chance.randbytes(chance.randrange(200_000 if chance.random() < 0.002 else 2000))
    return client.ok("PUT", bucket, key, headers=headers | content_md5(body), body=body).headers.get("x-amz-version-id")


def write_history(client, chance, bucket, key):
    # "p" is a put and "d" a delete marker.
    for step in chance.choices(["p", "pp", "ppp", "pd", "pdp", "ppdpd"], [78, 10, 4, 4, 3, 1])[0]:
        if step == "p":
            write_once(client, chance, bucket, key)
        else:
            client.ok("DELETE", bucket, key)


def write_locked(client, chance, bucket, key):
    headers = {}
    if mode := chance.choice([None, "GOVERNANCE", "COMPLIANCE"]):
        until = f"2090-{chance.randint(1, 12):02}-01T00:00:{chance.randrange(60):02}Z"
        headers |= {"x-amz-object-lock-mode": mode, "x-amz-object-lock-retain-until-date": until}
    if chance.random() < 0.2:
        headers["x-amz-object-lock-legal-hold"] = "ON"
    write_once(client, chance, bucket, key, headers)
    if chance.random() < 0.05:
        client.ok("DELETE", bucket, key)


def write_multipart(client, bucket, key, sizes, headers=None):
    upload = client.ok("POST", bucket, key, {"uploads": ""}, headers).xml().findtext("UploadId")
    parts = ""
    for number, size in enumerate(sizes, 1):
        etag = client.ok("PUT", bucket, key, {"uploadId": upload, "partNumber": number}, body=random.randbytes(size)).headers["etag"]
        parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
    client.ok("POST", bucket, key, {"uploadId": upload}, body=f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())


def write_special_cases(client, is_minio):
    chance = random.Random()
    for key in ODD_KEYS:
        # SeaweedFS stores a key that ends with a slash as a directory, which has no versions.
        if key.endswith("/"):
            if is_minio:
                client.ok("PUT", "odd-keys", key)
            continue
        # SeaweedFS lists this character as U+FFFD, so no client can find the object. The import reports it as missing.
        if "\x01" in key and not is_minio:
            continue
        write_once(client, chance, "odd-keys", key)
        write_history(client, chance, "odd-keys", key)
    headers = {
        "cache-control": "max-age=60",
        "content-disposition": 'attachment; filename="a b.txt"',
        "content-encoding": "gzip",
        "content-language": "de",
        "content-type": "application/x-custom",
        "expires": "Wed, 01 Jan 2070 00:00:00 GMT",
        "x-amz-meta-long": "m" * 1000,
        "x-amz-meta-encoded": "=?UTF-8?B?Y2Fmw6k=?=",
        "x-amz-tagging": urlencode({f"tag{number}": f"value/{number}" for number in range(10)}),
    }
    client.ok("PUT", "plain", "special/all-headers", headers=headers, body=b"not really gzip")
    client.ok("PUT", "plain", "special/empty")
    client.ok("PUT", "plain", "special/large", body=chance.randbytes(9 * MIB + 1))
    for key in ("public/page", "private/page", "home/alice/note", "home/bob/note"):
        client.ok("PUT", "plain", key, body=key.encode())
    write_multipart(client, "plain", "multipart/one-part", [1000])
    write_multipart(client, "plain", "multipart/uneven", [6 * MIB + 3, 5 * MIB, 17], headers)
    for _ in range(2):
        write_multipart(client, "versioned", "multipart/twice", [5 * MIB, 1])
    write_multipart(client, "locked", "multipart/held", [5 * MIB, 100], {"x-amz-object-lock-legal-hold": "ON"})
    client.ok("POST", "plain", "multipart/unfinished", {"uploads": ""})
    # More versions of one key than a page of a listing holds.
    for number in range(1100 if is_minio else 20):
        client.ok("PUT", "versioned", "special/many-versions", body=str(number).encode())
    # A delete marker that is the only version of its key.
    version = write_once(client, chance, "versioned", "special/only-marker")
    client.ok("DELETE", "versioned", "special/only-marker")
    client.ok("DELETE", "versioned", "special/only-marker", {"versionId": version})


def write_settings(client, is_minio):
    client.configure("plain", "policy", json.dumps({"Version": "2012-10-17", "Statement": [PUBLIC_READ]}))
    client.configure("plain", "tagging", "<Tagging><TagSet><Tag><Key>cost</Key><Value>lab 7</Value></Tag></TagSet></Tagging>")
    # Set last, so that older versions without retention show whether the import applies the default to them.
    client.configure("locked", "object-lock", DEFAULT_RETENTION)
    write_once(client, random.Random(), "locked", "special/default-retention")
    if is_minio:
        client.configure("versioned", "lifecycle", LIFECYCLE)
        client.ok("PUT", "encrypted")
        client.configure("encrypted", "encryption", ENCRYPTION)
        client.ok("PUT", "encrypted", "small", body=b"secret")
        write_multipart(client, "encrypted", "multipart", [5 * MIB, 100])
    else:
        rule = "<AllowedOrigin>https://example.org</AllowedOrigin><AllowedMethod>GET</AllowedMethod><MaxAgeSeconds>60</MaxAgeSeconds>"
        client.configure("plain", "cors", f"<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>")


def set_versioning(client, bucket, status):
    client.configure(bucket, "versioning", f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>")
