#!/usr/bin/env python3
"""Makes receipts of every kind and spoils them in every way, and compares what two verifiers say of each.

    agree.py JUDGE [--all]

JUDGE is the example `judge` of the crate `verify`; the other one is `verify.py` beside this file. The receipts are made here, from
docs/internals/formats alone: so what Entangle writes, what it reads and what the document says are three things that have to be the same.
With --all every bit of every receipt is flipped; without, one bit of each byte.
"""
import base64
import hashlib
import os
import random
import struct
import subprocess
import sys
import tempfile

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

import verify
from verify import ACCEPTED, ACK, COMMIT, PROPOSE, leaf_of, sha256

ORIGIN, CLUSTER, GROUP, AT = "log.example/1", b"\xc1" * 16, 1, 1_700_000_000_123_456_789
COMMAND = struct.pack(">IIQ", 1, 2, 7)
DETAIL = ["AKIAEXAMPLE", 5, b"\xd1" * 32, "etag", None, None, None, None, None, None, False]
# In hex: what a later version may add to a record, and what it may not.
SKIPPED = ["1800", "3bffffffffffffffff", "41ff", "62c3a4", "f5", "80", "a2000100f6", "81" * 3000 + "00"]
MALFORMED = ["", "ff", "81ff", "a100ff", "c0ff", "9f81ff", "bf00ff", "5f00ff", "7f4100ff", "5f5fffff", "f800", "1c", "61ff"]
MALFORMED += ["9bffffffffffffffff", "bb8000000000000000", "5bffffffffffffffff"]
LEFT_OUT = ["9fff", "bfff", "5fff", "7fff", "c000", "e0", "f7", "f90000"]
random.seed(7)


class Raw(bytes):
    """Stands in CBOR as it is."""


def cbor(item):
    def head(major, value):
        for width, info, form in ((0, None, None), (1, 24, ">B"), (2, 25, ">H"), (4, 26, ">I"), (8, 27, ">Q")):
            if width == 0 and value < 24:
                return bytes([major << 5 | value])
            if width and value < 256**width:
                return bytes([major << 5 | info]) + struct.pack(form, value)
        raise ValueError(value)

    if isinstance(item, Raw):
        return item
    if item is None or isinstance(item, bool):
        return {None: b"\xf6", False: b"\xf4", True: b"\xf5"}[item]
    if isinstance(item, int):
        return head(0, item)
    if isinstance(item, str):
        return head(3, len(item.encode())) + item.encode()
    if isinstance(item, bytes):
        return head(2, len(item)) + item
    return head(4, len(item)) + b"".join(map(cbor, item))


class Node:
    def __init__(self, number):
        self.number, self.name = number, f"node-{number}.example"
        self.private = Ed25519PrivateKey.from_private_bytes(bytes([number]) * 32)
        self.public = self.private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)

    def line(self, name, kind, message, stamp=b""):
        identity = sha256(name.encode(), b"\n", bytes([kind]), self.public)[:4]
        return f"— {name} {base64.b64encode(identity + stamp + self.private.sign(message)).decode()}\n"

    def key(self, name, kind):
        raw = bytes([kind]) + self.public
        identity = sha256(name.encode(), b"\n", raw)[:4].hex()
        return f"{name}+{identity}+{base64.b64encode(raw).decode()}"


class Witness(Node):
    """One outside the cluster, whose key is of ML-DSA-44."""

    def __init__(self, number):
        self.number, self.name = number, "witness.example/1"
        self.private = MLDSA44PrivateKey.from_seed_bytes(bytes([number]) * 32)
        self.public = self.private.public_key().public_bytes_raw()


NODES = [Node(number) for number in range(1, 6)]
WITNESS = Witness(9)


def policy(count, quorum, group):
    """The policy of an epoch; `group` is its quorum: `members`, or `witnessed`, which takes a witness besides."""
    members = NODES[:count]
    lines = [f"log {node.key(ORIGIN, 1)}" for node in members]
    lines += [f"witness r{node.number} {node.key(node.name, 4)}" for node in members]
    lines += [f"group members {quorum} " + " ".join(f"r{node.number}" for node in members)]
    lines += [f"witness w1 {WITNESS.key(WITNESS.name, 6)} https://witness.example", "group outside 1 w1"]
    return "\n".join([*lines, "group witnessed all members outside", f"quorum {group}", ""])


def tree(leaves):
    """The root over leaf hashes, and the path of each: the definition of RFC 6962, word for word."""
    if len(leaves) == 1:
        return leaves[0], [[]]
    half = 1 << (len(leaves) - 1).bit_length() - 1
    (left, lefts), (right, rights) = tree(leaves[:half]), tree(leaves[half:])
    return sha256(b"\1", left, right), [path + [right] for path in lefts] + [path + [left] for path in rights]


def entry(kind=1, outcome=0, item=0, detail=DETAIL, later=()):
    """An entry, its side record in parts, and the opening of its name."""
    salt = hashlib.sha256(bytes([kind, outcome, item])).digest()
    bucket, key = "photos", f"a/{kind}/ä.jpg"
    name = sha256(b"entangle/name/v1\n", salt, *(struct.pack(">I", len(t.encode())) + t.encode() for t in (bucket, key)))
    bodies = cbor([salt, bucket, key, detail, False, *later]), struct.pack(">Q", AT - 9) + COMMAND + bytes(4)
    domains = b"entangle/side-readable/v1\n", b"entangle/side-predecessor/v1\n"
    digests = [sha256(domain, salt, body) for domain, body in zip(domains, bodies)]
    side = sha256(b"entangle/side/v1\n", *digests)
    raw = bytes([1, 1, kind, outcome]) + struct.pack(">IQ", 1, AT) + COMMAND + struct.pack(">II", item, GROUP)
    parts = [([0, [salt, body]], [1, [digest]]) for body, digest in zip(bodies, digests)]
    return raw + bytes(24) + name + side, parts, [salt, bucket, key]


def voucher(node, *said, others=5):
    """What a node's journal says of the command: (kind, how much earlier), in a batch with records of other commands."""
    headers, about = [], []
    for number in range(others + len(said)):
        ours = number >= others // 2 and len(about) < len(said)
        kind, earlier = said[len(about)] if ours else (ACK, 0)
        command = COMMAND if ours else struct.pack(">IIQ", 9, 9, number)
        header = struct.pack(">BBHIQ16sQQQII", 1, kind, 0, 1, 40 + number, command, AT - earlier, 0, 1, 0, 0)
        about += [number] if ours else []
        headers.append(header + bytes(32))
    root, paths = tree([leaf_of(header) for header in headers])
    head = struct.pack(">16sIIIIQII", CLUSTER, GROUP, 1, node.number, 2, 40, len(headers), 0) + b"\x99" * 32 + root
    records, before = [], []
    for number in about:
        path = paths[number]
        shared = next((n for n in range(min(len(path), len(before))) if path[-1 - n] != before[-1 - n]), min(len(path), len(before)))
        records.append([headers[number], b"".join(path[: len(path) - shared]), shared])
        before = path
    return [head, node.private.sign(b"entangle/journal-head/v1\n" + head), records]


def commit(vouchers, server, made):
    root, paths = tree([leaf_of(other) for other in (entry(2)[0], made, entry(3)[0])])
    head = b"\x77" * 32
    message = CLUSTER + struct.pack(">II", GROUP, server.number) + head + struct.pack(">I", 3) + root
    signature = server.private.sign(b"entangle/receipt-outcome/v1\n" + message)
    return [0, [[made, vouchers, [server.number, head, 3, 1, b"".join(paths[1]), signature]]]]


def included(cosigners, made, size, index):
    leaves = [leaf_of(number.to_bytes(2, "big")) for number in range(size)]
    leaves[index] = leaf_of(made)
    root, paths = tree(leaves)
    text = f"{ORIGIN}\n{size}\n{base64.b64encode(root).decode()}\n"
    note = text + "\n" + NODES[0].line(ORIGIN, 1, text.encode())
    for node in cosigners:
        stamp = struct.pack(">Q", 1_700_000_000 + node.number)
        if node is WITNESS:
            names = bytes([len(node.name)]) + node.name.encode() + stamp + bytes([len(ORIGIN)]) + ORIGIN.encode()
            message = b"subtree/v1\n\0" + names + struct.pack(">QQ", 0, size) + root
            note += node.line(node.name, 6, message, stamp)
            continue
        message = f"cosignature/v1\ntime {1_700_000_000 + node.number}\n{text}".encode()
        note += node.line(node.name, 4, message, stamp)
    lines = ["c2sp.org/tlog-proof@v1", f"extra {base64.b64encode(made).decode()}", f"index {index}"]
    lines += [base64.b64encode(digest).decode() for digest in paths[index]]
    return [1, [("\n".join(lines) + "\n\n" + note).encode()]]


def receipts():
    """Good receipts by name, as values that CBOR takes."""
    made, parts, name = entry()
    one, two, three = NODES[:3]
    decided = voucher(one, (PROPOSE, 2), (COMMIT, 0))
    proofs = {
        "fast path": commit([decided, voucher(two, (ACK, 1)), voucher(three, (ACK, 2))], one, made),
        "slow path": commit([decided, voucher(two, (ACK, 3), (ACCEPTED, 3))], one, made),
        "slow path of n-f": commit([decided, voucher(three, (ACCEPTED, 0), others=0)], one, made),
        "recovered by another": commit([voucher(two, (ACCEPTED, 1), (COMMIT, 0)), voucher(three, (ACCEPTED, 1))], two, made),
        "the word of one node": commit([decided], one, made),
        "the same node twice": commit([decided, decided], one, made),
        "two batches of a node": commit([voucher(one, (PROPOSE, 2)), voucher(one, (COMMIT, 0)), voucher(two, (ACK, 0))], one, made),
        "included": included([one, two], made, 11, 6),
        "included, all cosigned": included([one, two, three], made, 1, 0),
        "included, cosigned by a witness": included([one, two, WITNESS], made, 3, 1),
    }
    for text, proof in proofs.items():
        yield text, [1, proof, None, None]
    proof = proofs["included"]
    yield "with its name", [1, proof, name, None]
    for first in (0, 1):
        for second in (0, 1):
            yield "with a side record", [1, proof, None, cbor([1, parts[0][first], parts[1][second]])]
    for kind, outcome in ((2, 1), (19, 2), (5, 3)):
        made, parts, name = entry(kind, outcome)
        yield f"kind {kind}, outcome {outcome}", [1, included([two, three], made, 300, 255), name, None]
    yield "a field of a later version", [1, proof, None, None, [0, "new", None, b"x"]]


def bad():
    """Well signed, and yet no receipts: what the rules refuse, one by one."""
    made, parts, name = entry()
    one, two, three, _, stranger = NODES
    decided, acked = voucher(one, (PROPOSE, 2), (COMMIT, 0)), voucher(two, (ACK, 1))
    for text, proof in {
        "nobody decided": commit([voucher(one, (PROPOSE, 0)), acked], one, made),
        "a stranger": commit([decided, acked, voucher(stranger, (ACK, 0))], one, made),
        "an ack above the decision": commit([decided, voucher(two, (ACK, -1))], one, made),
        "a commit below it": commit([decided, voucher(two, (COMMIT, 1))], one, made),
        "a record that vouches for nothing": commit([decided, voucher(two, (5, 0))], one, made),
        "stated by one who does not vouch": commit([decided, acked], three, made),
        "nine records": commit([decided, acked, voucher(three, *[(ACK, 0)] * 9)], one, made),
        "33 vouchers": commit([decided, acked] + [acked] * 31, one, made),
        "the entry of a block": commit([decided, acked], one, made[:2] + b"\x0d" + made[3:]),
        "an entry of another epoch": commit([decided, acked], one, made[:7] + b"\x63" + made[8:]),
        "an unknown kind": included([one, two], made[:2] + b"\x15" + made[3:], 5, 2),
        "reserved bytes": included([one, two], made[:50] + b"\1" + made[51:], 5, 2),
        "too few cosignatures": included([one], made, 5, 2),
        "a foreign cosignature": included([one, stranger], made, 5, 2),
    }.items():
        yield text, [1, proof, None, None]
    proof = included([one, two], made, 5, 2)
    yield "another name", [1, proof, [name[0], "photos", "b"], None]
    yield "another side record", [1, proof, None, cbor([1, entry(2)[1][0][0], parts[1][0]])]
    yield "another version", [2, proof, None, None]


def spoiled(raw, thorough):
    """Every way in which bytes differ in one place, and some in which they differ in more. Not all of a long one: most of that is one
    signature of ML-DSA-44, which takes its time."""
    step = 1 if thorough or len(raw) < 4096 else 13
    for at in range(0, len(raw), step):
        for bit in range(8) if thorough else [at % 8]:
            yield raw[:at] + bytes([raw[at] ^ 1 << bit]) + raw[at + 1 :]
    for at in range(0, len(raw), 1 if thorough else 7 * step):
        yield raw[:at]
        yield raw[:at] + raw[at + 1 :]
        yield raw[:at] + bytes([random.randrange(256)]) + raw[at:]
    yield raw + b"\0"


def without_parts(item, at=()):
    """Every receipt that lacks one element, has one twice, or has two in the other order."""
    for number, part in enumerate(item):
        yield item[:number] + item[number + 1 :]
        yield item[:number] + [part] + item[number:]
        yield item[:number] + item[number : number + 2][::-1] + item[number + 2 :]
        yield item[:number] + [None] + item[number + 1 :]
        if isinstance(part, list):
            for other in without_parts(part):
                yield item[:number] + [other] + item[number + 1 :]


def witnessed():
    """Receipts by name that hold where the policy takes a witness, too, and those that do not."""
    made, _, name = entry()
    one, two, three = NODES[:3]
    good = {"cosigned by a witness": [1, included([one, two, WITNESS], made, 5, 2), name, None]}
    false = {
        "cosigned by members alone": [1, included([one, two, three], made, 5, 2), None, None],
        "cosigned by a witness and too few members": [1, included([one, WITNESS], made, 5, 2), None, None],
    }
    return good.items(), false.items()


def telling(**readable):
    """A receipt whose entry commits to such a readable part."""
    made, parts, _ = entry(**readable)
    return [1, included(NODES[:2], made, 1, 0), None, cbor([1, parts[0][0], parts[1][0]])]


def with_field(field):
    """Receipts by name that have one more field, at the end of each kind of record."""
    made, parts, name = entry()
    proof = commit([voucher(NODES[0], (COMMIT, 0))], NODES[0], made)
    receipt, side = [1, proof, name, None], [1, parts[0][0], parts[1][1]]
    _, (vouched,), statement = proof[1][0]
    records = {"receipt": receipt, "proof": proof[1], "commit receipt": proof[1][0], "voucher": vouched}
    records |= {"record": vouched[2][0], "statement": statement, "name opening": name}
    records |= {"side record": side, "open part": side[1][1], "erased part": side[2][1]}
    for text, record in records.items():
        record.append(field)
        receipt[3] = cbor(side)
        yield text, Raw(cbor(receipt))
        record.pop()
    yield "readable part", telling(later=[field])
    yield "detail", telling(detail=DETAIL + [None] * 4 + [False, None, field])


def extended():
    """Receipts by name that hold with what a verifier does not look at, and those that do not."""
    good, false = (
        [(f"{text} and '{field[:18]}'", one) for field in fields for text, one in with_field(Raw.fromhex(field))]
        for fields in (SKIPPED, MALFORMED + LEFT_OUT)
    )
    good.append(("no principal", telling(detail=[])))
    false += [(f"encrypted is {value}", telling(detail=DETAIL + [None] * 4 + [value])) for value in (None, 1)]
    false.append(("of indefinite length", Raw(b"\x9f" + cbor(telling())[1:] + b"\xff")))
    return good, false


def main():
    judge, thorough = sys.argv[1], "--all" in sys.argv
    failures = compare(judge, policy(3, 2, "members"), receipts(), bad(), thorough)
    failures += compare(judge, policy(3, 2, "witnessed"), *witnessed(), thorough)
    failures += compare(judge, policy(3, 2, "members"), *extended(), thorough, spoils=False)
    for failure in failures[:20]:
        print(failure, file=sys.stderr)
    print("the verifiers disagree" if failures else "the verifiers agree on each")
    return 1 if failures else 0


def compare(judge, rules, holding, false, thorough, spoils=True):
    """What is wrong with what the two verifiers say under a policy."""
    good, cases = [], []
    for text, receipt in holding:
        good.append((text, cbor(receipt)))
        if spoils:
            cases += [(text, cbor(other)) for other in without_parts(receipt)]
            cases += [(text, other) for other in spoiled(cbor(receipt), thorough)]
    refused = [(text, cbor(receipt)) for text, receipt in false]
    lines = "".join(raw.hex() + "\n" for _, raw in good + refused + cases)
    with tempfile.TemporaryDirectory(prefix="entangle-agree-") as folder:
        path = os.path.join(folder, "policy")
        with open(path, "w", encoding="utf-8") as file:
            file.write(rules)
        ask = {"input": lines, "stdout": subprocess.PIPE, "text": True, "check": True, "encoding": "utf-8"}
        first = subprocess.run([judge, path], **ask).stdout.splitlines()
        second = subprocess.run([sys.executable, verify.__file__, "--policy", path, "--lines"], **ask).stdout.splitlines()
    names = good + refused + cases
    failures = [] if len(first) == len(second) == len(names) else ["a verifier did not answer every line"]
    wanted = {}
    for (text, raw), one, two in zip(names, first, second):
        if one != two:
            failures.append(f"{text}: {raw.hex()}\n  the crate says  {one}\n  verify.py says  {two}")
        wanted.setdefault(text, one)
    failures += [f"{text}: refused, and should hold" for text, _ in good if wanted[text] == "refused"]
    failures += [f"{text}: accepted: {wanted[text]}" for text, _ in refused if wanted[text] != "refused"]
    # A spoiled receipt may be another spelling of the same, or lack what it need not show; it never proves anything else.
    claims = [one.split(": ")[0] for one in first]
    taken = [(text, one) for (text, _), one in zip(cases, first[len(good) + len(refused) :]) if one != "refused"]
    failures += [f"{text}: spoiled, it proves {one}" for text, one in taken if one.split(": ")[0] not in claims[: len(good)]]
    print(f"{len(names)} receipts: {len(good)} good, {len(refused)} false, {len(cases)} spoiled, of which {len(taken)} still hold")
    return failures


if __name__ == "__main__":
    sys.exit(main())
