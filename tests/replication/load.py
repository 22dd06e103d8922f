"""Writes objects of every kind to a bucket, changes them, and remembers which keys must exist."""

import gzip
import random

from buckets import encode, tagging

MIB = 1 << 20
# Every store takes these.
ODD_KEYS = (
    "a space", " spaces at the ends ", "a+plus", "percent%20%2F%", "query?a=b&c#d", "<xml>&\"quotes'", "Grüße/日本語/🦊", "cafe\u0301",
    "colon:star*pipe|", "semi;comma,at@=$!()[]{}^`~", "tab\tand\nnewline", "..dots../.hidden", "dot.", "/".join(["n" * 200] * 4),
)  # fmt: skip
CONTENT = {
    "content-type": "text/csv; charset=utf-8",
    "content-disposition": 'attachment; filename="a report.csv"',
    "content-language": "de-CH",
    "cache-control": "max-age=60, private",
    "expires": "Wed, 01 Jan 2042 00:00:00 GMT",
}
METADATA = {"x-amz-meta-author": "Ada Lovelace", "x-amz-meta-greeting": encode("Grüße, 世界"), "x-amz-meta-long": encode("ü" * 120)}
TAGS = {"team": "storage", "a key": "a+b=c/d:e@f", "empty": ""}
EVERYTHING = CONTENT | METADATA | tagging(TAGS)
# The copy of an object with such a name has other parts, and so another ETag.
RECUT = "recut"


class Load:
    def __init__(self, bucket, seed):
        self.bucket, self.random, self.keys = bucket, random.Random(f"{seed} {bucket.name}"), set()

    def put(self, key, size=100, headers=None):
        self.keys.add(key)
        return self.bucket.put(key, self.random.randbytes(size), headers)

    def put_parts(self, key, sizes, headers=None):
        self.keys.add(key)
        self.bucket.put_parts(key, map(self.random.randbytes, sizes), headers)

    def copy(self, origin, key, headers=None):
        self.keys.add(key)
        self.bucket.copy(origin, key, headers)

    def delete(self, key, version=None):
        self.keys.discard(key)
        self.bucket.ok("DELETE", key, version and {"versionId": version})

    def write_every_kind(self, prefix):
        for key in ODD_KEYS:
            self.put(f"{prefix}odd/{key}", headers=tagging(TAGS))
        self.put(f"{prefix}empty", 0, EVERYTHING)
        self.put(f"{prefix}directory/", 0, {"content-type": "application/x-directory"})
        self.put(f"{prefix}described", 300_000, EVERYTHING)
        self.put(f"{prefix}medium", 3 * MIB, EVERYTHING)
        self.bucket.put(f"{prefix}compressed", gzip.compress(b"text " * 1000), {"content-encoding": "gzip", "content-type": "text/plain"})
        self.keys.add(f"{prefix}compressed")
        self.put_parts(f"{prefix}even-parts", [5 * MIB, 5 * MIB, 1234], EVERYTHING)
        self.put_parts(f"{prefix}one-part", [1000])
        self.put_parts(f"{prefix}uneven-parts-{RECUT}", [5 * MIB, 6 * MIB + 1, 7], EVERYTHING)
        self.copy(f"{prefix}described", f"{prefix}copied")
        self.copy(f"{prefix}even-parts", f"{prefix}copied-parts")
        replaced = {"x-amz-metadata-directive": "REPLACE", "x-amz-tagging-directive": "REPLACE", "content-type": "image/png"}
        self.copy(f"{prefix}described", f"{prefix}copied-with-other-headers", replaced | tagging({"copy": "yes"}))

    def change_every_kind(self, prefix):
        """Each of these changes is the last of its key, so that no later write can repair its copy."""
        for number, key in enumerate(f"{prefix}odd/{key}" for key in ODD_KEYS):
            if number % 3 == 0:
                self.delete(key)
            elif number % 3 == 1:
                self.bucket.set_tags(key, {"changed": "yes"})
            else:
                self.put(key)
        self.put(f"{prefix}empty", 10)
        self.put(f"{prefix}copied", 0)
        self.bucket.set_tags(f"{prefix}described", {})
        self.bucket.set_tags(f"{prefix}even-parts", {"team": "other"})
        self.bucket.set_tags(f"{prefix}uneven-parts-{RECUT}", {})
        self.copy(f"{prefix}medium", f"{prefix}medium", {"x-amz-metadata-directive": "REPLACE", "x-amz-meta-only": "metadata"})
        self.put_parts(f"{prefix}one-part", [2000], METADATA)
        self.delete(f"{prefix}copied-parts")

    def change_at_random(self, count):
        """Few keys get many changes, so that a change often meets the copying of an earlier one."""
        names = [f"busy/{number % 5}/{number}" for number in range(40)]
        for _ in range(count):
            key, other = self.random.sample(names, 2)
            action = self.random.choice(("put", "put", "delete", "tag", "untag", "copy")) if key in self.keys else "put"
            if action == "put":
                self.put(key, self.random.choice((0, 100, 5000, 200_000)), self.random.choice(({}, CONTENT, METADATA, EVERYTHING)))
            elif action == "delete":
                self.delete(key)
            elif action == "copy":
                self.copy(key, other)
            else:
                self.bucket.set_tags(key, {"number": str(self.random.randrange(1000))} if action == "tag" else {})
