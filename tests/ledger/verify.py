#!/usr/bin/env python3
"""A second verifier of receipts: docs/internals/formats/ledger.md and docs/internals/formats/receipt.md, followed to the letter.

    verify.py --policy POLICY FILE       checks a receipt file
    verify.py --policy POLICY --lines    checks a receipt in hex per line of the input, and answers with a line for each

It shares no code with Entangle, so that a mistake in either shows: `agree.py` compares their answers. Needs Python 3.9 and
`cryptography`, for signatures alone.
"""
import argparse
import base64
import binascii
import hashlib
import re
import struct
import sys

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PublicKey

NOTE_MAX, SIDE_MAX, RECEIPT_MAX, POLICY_MAX, FILE_MAX = 16 << 10, 16 << 10, 64 << 10, 64 << 10, 192 << 10
ITEMS_MAX, SIGNATURES_MAX, HASHES_MAX, VOUCHERS_MAX, RECORDS_MAX = 128, 64, 64, 32, 8
PROPOSE, ACK, COMMIT, ACCEPTED = 1, 2, 3, 8
BLOCK = 13
LOG, COSIGNATURE, ML_DSA = 1, 4, 6
# The y coordinates of the points of small order, which no honest key or signature has.
PRIME = 2**255 - 19
EIGHTH = int.from_bytes(bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"), "little")
SMALL_ORDER = {0, 1, PRIME - 1, EIGHTH, PRIME - EIGHTH}


class Refused(Exception):
    """What was given does not hold, and why."""


def need(condition, why):
    if not condition:
        raise Refused(why)


def sha256(*parts):
    return hashlib.sha256(b"".join(parts)).digest()


def base64_of(text, why):
    """Standard base64 with padding, in its one form."""
    try:
        raw = base64.b64decode(text.encode("ascii"), validate=True)
    except (UnicodeEncodeError, binascii.Error):
        raise Refused(why) from None
    need(base64.b64encode(raw).decode() == text, why)
    return raw


def decimal(text, why):
    need(re.fullmatch(r"0|[1-9][0-9]{0,19}", text, re.ASCII) and int(text) < 2**64, why)
    return int(text)


def plain(raw, limit, allowed, what):
    need(len(raw) <= limit, f"{what}: too long")
    try:
        text = raw.decode("utf-8")
    except UnicodeDecodeError:
        raise Refused(f"{what}: not UTF-8") from None
    need(all(byte >= 0x20 or byte in allowed for byte in raw), f"{what}: control characters")
    return text


# ---- the tree


def root_of(index, size, leaf, path):
    """The root to which an RFC 6962 inclusion proof leads (RFC 9162, section 2.1.3.2)."""
    need(index < size, "the leaf lies outside the tree")
    node, last, digest = index, size - 1, leaf
    for sibling in path:
        need(last > 0, "the proof is too long")
        if node & 1 or node == last:
            digest = sha256(b"\1", sibling, digest)
            while not node & 1 and node:
                node, last = node >> 1, last >> 1
        else:
            digest = sha256(b"\1", digest, sibling)
        node, last = node >> 1, last >> 1
    need(last == 0, "the proof is too short")
    return digest


def leaf_of(data):
    return sha256(b"\0", data)


# ---- keys, notes, checkpoints


class Key:
    """`name+id+base64(kind || public key)`."""

    def __init__(self, text, *kinds):
        name, _, rest = text.partition("+")
        identity, _, encoded = rest.partition("+")
        raw = base64_of(encoded, "malformed key")
        need(is_name(name) and raw and raw[0] in kinds, "not a key of the kind that belongs here")
        self.name, self.kind, self.raw = name, raw[0], raw[1:]
        need(len(self.raw) == (1312 if self.kind == ML_DSA else 32), "malformed key")
        self.id = sha256(name.encode(), b"\n", raw)[:4]
        need(identity == self.id.hex(), "the key id does not belong to the key")
        if self.kind == ML_DSA:
            self.public = MLDSA44PublicKey.from_public_bytes(self.raw)
            return
        need(not small_order(self.raw), "a key of small order")
        self.public = Ed25519PublicKey.from_public_bytes(self.raw)

    def holds(self, message, signature):
        try:
            self.public.verify(signature, message)
        except InvalidSignature:
            return False
        return self.kind == ML_DSA or not small_order(signature[:32])

    def has_cosigned(self, text, signature):
        """Whether a `timestamped_signature` under the text of a checkpoint holds."""
        stamp, signature = signature[:8], signature[8:]
        time = int.from_bytes(stamp, "big")
        message = f"cosignature/v1\ntime {time}\n{text}".encode()
        if self.kind == ML_DSA:
            origin, size, root = read_checkpoint(text)
            name, origin = self.name.encode(), origin.encode()
            if len(origin) > 255:
                return False
            names = bytes([len(name)]) + name + stamp + bytes([len(origin)]) + origin
            message = b"subtree/v1\n\0" + names + struct.pack(">QQ", 0, size) + root
        return len(stamp) == 8 and time < 2**63 and self.holds(message, signature)


def small_order(point):
    return int.from_bytes(point, "little") % 2**255 % PRIME in SMALL_ORDER


def is_name(name):
    return 0 < len(name.encode()) <= 255 and not re.search(r"[\s\x85+]", name)


def read_note(raw):
    """Text, and signature lines as (name, key id, signature)."""
    note = plain(raw, NOTE_MAX, b"\n", "note")
    text, blank, lines = note.rpartition("\n\n")
    need(blank and lines.endswith("\n"), "the note has no text followed by a blank line and signatures")
    signatures = []
    for line in lines[:-1].split("\n"):
        dash, _, rest = line.partition(" ")
        name, space, encoded = rest.partition(" ")
        need(dash == "—" and space and is_name(name), "malformed signature line")
        signature = base64_of(encoded, "malformed signature line")
        need(len(signature) > 4, "malformed signature line")
        signatures.append((name, signature[:4], signature[4:]))
    need(len(signatures) <= SIGNATURES_MAX, "too many signatures")
    return text + "\n", signatures


def read_checkpoint(text):
    lines = text[:-1].split("\n")
    need(len(lines) >= 3 and all(lines), "a checkpoint has at least three lines and no empty one")
    root = base64_of(lines[2], "malformed root")
    need(len(root) == 32, "malformed root")
    return lines[0], decimal(lines[1], "malformed size"), root


def group_of(origin):
    match = re.search(r"\.entangle/group/(0|[1-9][0-9]{0,9})\Z", origin)
    return int(match[1]) if match and int(match[1]) < 1 << 32 else None


class Policy:
    def __init__(self, raw):
        text = plain(raw, POLICY_MAX, b"\t\n", "policy")
        need("\x7f" not in text, "policy: control characters")
        self.logs, self.witnesses, self.groups, self.quorum = [], {}, {}, None
        for line in text.split("\n"):
            words = [word for word in re.split("[ \t]", line) if word]
            if words and not words[0].startswith("#"):
                self.line(words)
        need(self.quorum is not None, "a policy has exactly one quorum line")

    def line(self, words):
        kind, names = words[0], {"none", *self.witnesses, *self.groups}
        if kind == "log" and len(words) in (2, 3):
            key = Key(words[1], LOG)
            need(key.raw not in [log.raw for log in self.logs], "a log key stands twice")
            self.logs.append(key)
        elif kind == "witness" and len(words) in (3, 4):
            key = Key(words[2], COSIGNATURE, ML_DSA)
            taken = words[1] in names or key.raw in [other.raw for other in self.witnesses.values()]
            need(not taken, "a witness name or key stands twice")
            self.witnesses[words[1]] = key
        elif kind == "group" and len(words) >= 4:
            name, threshold, members = words[1], words[2], words[3:]
            grouped = {member for _, others in self.groups.values() for member in others}
            need(name not in names and len(set(members)) == len(members), "a group or a member stands twice")
            need(set(members) <= names - grouped - {"none"}, "a member is not defined, or is in a group already")
            counts = {"any": 1, "all": len(members)}
            count = counts[threshold] if threshold in counts else decimal(threshold, "malformed threshold")
            need(1 <= count <= len(members), "the threshold is not between 1 and the number of members")
            self.groups[name] = count, members
        elif kind == "quorum" and len(words) == 2:
            need(self.quorum is None and words[1] in names, "a second quorum, or one that is not defined")
            self.quorum = words[1]
        else:
            raise Refused("not a log, witness, group or quorum line")
        need(max(len(self.logs), len(self.witnesses), len(self.groups)) <= ITEMS_MAX, "too many lines of a kind")

    def covers(self, group):
        return all(group_of(key.name) in (None, group) for key in self.logs)

    def has_quorum(self, signed):
        reached = {"none", *signed}
        for name, (count, members) in self.groups.items():
            if len(reached.intersection(members)) >= count:
                reached.add(name)
        return self.quorum in reached

    def check(self, raw):
        """Origin, size and root of a signed checkpoint, and who cosigned it."""
        text, signatures = read_note(raw)
        origin, size, root = read_checkpoint(text)
        by_log, cosigned = False, {}
        for key in self.logs:
            for signature in (s for name, identity, s in signatures if (name, identity) == (key.name, key.id)):
                need(len(signature) == 64 and key.holds(text.encode(), signature), "a signature does not hold")
                by_log |= key.name == origin
        need(by_log, "no log of the policy has signed")
        need(group_of(origin) is None or self.covers(group_of(origin)), "the policy has the logs of several groups")
        for witness, key in self.witnesses.items():
            for signature in (s for name, identity, s in signatures if (name, identity) == (key.name, key.id)):
                need(key.has_cosigned(text, signature), "a cosignature does not hold")
                cosigned[witness] = key.name
        need(self.has_quorum(cosigned), "the quorum is not reached")
        return origin, size, root, list(cosigned.values())


# ---- CBOR


class Other:
    """Whatever no field of a receipt is."""


def cbor(raw, at):
    """An item without those that it holds, how many these are, and where the next one begins."""
    major, info = raw[at] >> 5, raw[at] & 31
    need(info in (20, 21, 22) if major == 7 else major != 6 and info < 28, "CBOR that has no place in a receipt")
    width = {24: 1, 25: 2, 26: 4, 27: 8}.get(info, 0)
    start = at + 1 + width
    value = int.from_bytes(raw[at + 1 : start], "big") if width else info
    end = start + value if major in (2, 3) else start
    need(end <= len(raw), "malformed CBOR")
    if major in (2, 3):
        return (raw[start:end] if major == 2 else raw[start:end].decode("utf-8")), 0, end
    if major == 7:
        return {20: False, 21: True, 22: None}[info], 0, end
    return {0: value, 4: []}.get(major, Other()), {4: value, 5: 2 * value}.get(major, 0), end


def decode(raw, why):
    """The one item that the bytes are. Without recursion: it may be as deep as it is long."""
    outermost, at = [], 0
    unfinished = [(outermost, 1)]
    while unfinished:
        items, count = unfinished[-1]
        if len(items) == count:
            unfinished.pop()
            continue
        try:
            item, count, at = cbor(raw, at)
        except (IndexError, UnicodeDecodeError):
            raise Refused(why) from None
        items.append(item)
        unfinished.append((item if isinstance(item, list) else [], count))
    need(at == len(raw), why)
    return outermost[0]


def fields(item, *kinds):
    """The fields of a record: `int` bounds, lengths of byte strings, types. `None` before a kind: it may be absent."""
    need(isinstance(item, list), "malformed record")
    values = []
    for number, kind in enumerate(kinds):
        value = item[number] if number < len(item) else None
        kind, optional = (kind[0], True) if isinstance(kind, tuple) else (kind, False)
        if isinstance(kind, int):
            good = isinstance(value, bytes) and len(value) == kind
        elif isinstance(kind, range):
            good = type(value) is int and value in kind
        else:
            good = isinstance(value, kind)
        need(good or (optional and value is None), "malformed record")
        values.append(value)
    return values


def variant(item):
    """A choice: `[number, fields]`."""
    need(isinstance(item, list) and len(item) == 2, "malformed choice")
    need(type(item[0]) is int and item[0] in (0, 1), "malformed choice")
    return item


U8, U32, U64 = range(2**8), range(2**32), range(2**64)

# ---- receipts


def check_entry(entry):
    need(entry[0] == 1 and entry[1] == 1 and entry[2] <= 20 and entry[3] < 4, "a version, kind or outcome is not known")
    need(entry[40:64] == bytes(24), "reserved bytes are not zero")
    is_block = entry[16:36] == b"\xff" * 20
    need(is_block == (entry[2] == BLOCK) and (is_block or entry[16:32] != b"\xff" * 16), "kind and order key differ")
    need(not is_block or entry[3] == 0, "a block is always applied")


def hashes(path):
    need(len(path) % 32 == 0 and len(path) <= 32 * HASHES_MAX, "malformed path")
    return [path[at : at + 32] for at in range(0, len(path), 32)]


def check_voucher(policy, voucher, entry):
    """Cluster and replica of a voucher, and whether it says that the command is decided."""
    head, signature, records = fields(voucher, 112, 64, list)
    cluster, group, epoch, replica, _, position, count, zero = struct.unpack(">16s4s4sIIQII", head[:48])
    need(zero == 0 and (group, epoch) == (entry[36:40], entry[4:8]), "a journal of another group or epoch")
    key = policy.witnesses.get(f"r{replica}")
    need(key and key.holds(b"entangle/journal-head/v1\n" + head, signature), "a journal signature does not hold")
    need(1 <= len(records) <= RECORDS_MAX, "too many records, or none")
    decided, before, last = False, [], -1
    for record in records:
        header, path, shared = fields(record, 96, bytes, U8)
        version, kind, _, _, at, command, timestamp = struct.unpack(">BBHIQ16s8s", header[:40])
        need(version == 1 and 1 <= kind <= 14 and header[60:64] == bytes(4), "malformed record header")
        need(shared <= len(before) and at > last and at >= position, "a record is out of place")
        before, last = hashes(path) + before[len(before) - shared :], at
        need(root_of(at - position, count, leaf_of(header), before) == head[80:], "a record is not in its batch")
        decided_at, fits = entry[8:16], kind == ACCEPTED
        fits |= kind in (PROPOSE, ACK) and timestamp <= decided_at
        fits |= kind == COMMIT and timestamp == decided_at
        need(fits and command == entry[16:32], "a record does not vouch for the command")
        decided |= kind == COMMIT
    return cluster, replica, decided


def check_commit(policy, receipt):
    entry, vouchers, statement = fields(receipt, 128, list, list)
    check_entry(entry)
    need(entry[2] != BLOCK and 1 <= len(vouchers) <= VOUCHERS_MAX, "a block, too many vouchers, or none")
    need(policy.covers(int.from_bytes(entry[36:40], "big")), "an entry of another group")
    clusters, replicas, decided = zip(*(check_voucher(policy, voucher, entry) for voucher in vouchers))
    need(len(set(clusters)) == 1, "journals of different clusters")
    need(any(decided), "no record says that the command is committed")
    quorum = "the quorum" if policy.has_quorum([f"r{replica}" for replica in replicas]) else "fewer than the quorum"
    replica, head, count, index, path, signature = fields(statement, U32, 32, U32, U32, bytes, 64)
    need(replica in replicas, "the serving node does not itself vouch")
    root = root_of(index, count, leaf_of(entry), hashes(path))
    message = clusters[0] + entry[36:40] + struct.pack(">I", replica) + head + struct.pack(">I", count) + root
    key = policy.witnesses[f"r{replica}"]
    need(key.holds(b"entangle/receipt-outcome/v1\n" + message, signature), "the statement does not hold")
    names = [policy.witnesses[f"r{replica}"].name for replica in sorted(set(replicas))]
    return entry, f"{quorum}, {','.join(names)}, vouch, and {key.name} states the outcome"


def check_included(policy, raw):
    proof = plain(raw, RECEIPT_MAX, bytes(range(32)), "proof")
    match = re.fullmatch(r"c2sp\.org/tlog-proof@v1\nextra ([^\n]+)\nindex ([^\n]*)\n((?:[^\n]+\n)*)\n(.+)", proof, re.S)
    need(match, "malformed proof")
    entry = base64_of(match[1], "malformed extra data")
    index = decimal(match[2], "malformed index")
    path = [base64_of(line, "malformed hash") for line in match[3].split("\n")[:-1]]
    need(len(path) <= HASHES_MAX and all(len(digest) == 32 for digest in path), "malformed hash")
    need(len(entry) == 128, "the proof does not carry an entry")
    check_entry(entry)
    origin, size, root, cosigned = policy.check(match[4].encode())
    need(root_of(index, size, leaf_of(entry), path) == root, "the entry is not in the log")
    need(policy.covers(int.from_bytes(entry[36:40], "big")), "an entry of another group")
    return entry, f"entry {index} of {size} of {origin} cosigned by {','.join(cosigned)}"


def check_name(entry, salt, bucket, key):
    parts = [part for text in (bucket.encode(), key.encode()) for part in (struct.pack(">I", len(text)), text)]
    need(sha256(b"entangle/name/v1\n", salt, *parts) == entry[64:96], "the name is not the committed one")


def check_side(entry, raw):
    """What a side record tells, once it is known to be that of the entry."""
    need(len(raw) <= SIDE_MAX, "the side record is too long")
    version, *parts = fields(decode(raw, "malformed side record"), U8, list, list)
    need(version == 1, "side record of another version")
    digests, bodies = [], []
    for part, domain in zip(parts, (b"entangle/side-readable/v1\n", b"entangle/side-predecessor/v1\n")):
        erased, content = variant(part)
        if erased:
            digests += fields(content, 32)
            bodies.append(None)
        else:
            salt, body = fields(content, 32, bytes)
            digests.append(sha256(domain, salt, body))
            bodies.append(body)
    need(sha256(b"entangle/side/v1\n", *digests) == entry[96:], "the side record is not the committed one")
    told, (readable, predecessor) = None, bodies
    if readable is not None:
        salt, bucket, key, detail = fields(decode(readable, "malformed side record"), 32, str, str, list)
        check_name(entry, salt, bucket, key)
        _, length, digest = fields(detail, object, (U64,), (32,))
        need(len(detail) <= 15 or isinstance(detail[15], bool), "malformed side record")
        told = f"{bucket}/{key}", length, digest
    need(predecessor is None or len(predecessor) in (0, 28), "malformed predecessor")
    return told


def check_receipt(policy, raw):
    """One line that says what a receipt proves."""
    need(len(raw) <= RECEIPT_MAX, "the receipt is too long")
    version, proof, name, side = fields(decode(raw, "malformed receipt"), U8, list, (list,), (bytes,))
    need(version == 1, "receipt of another version")
    level, content = variant(proof)
    if level == 0:
        entry, how = check_commit(policy, fields(content, list)[0])
    else:
        entry, how = check_included(policy, fields(content, bytes)[0])
    what = "undisclosed"
    if name is not None:
        salt, bucket, key = fields(name, 32, str, str)
        check_name(entry, salt, bucket, key)
        what = f"{bucket}/{key}"
    told = check_side(entry, side) if side is not None else None
    if told:
        what, length, digest = told
        what += f" {length} {digest.hex() if digest else None}"
    return f"kind {entry[2]} outcome {entry[3]} at {entry[8:36].hex()}: {what}: {how}"


def read_file(raw):
    """The receipt in a receipt file. The policy beside it proves nothing about itself and is not looked at."""
    need(len(raw) <= FILE_MAX, "the file is too long")
    text = raw.decode("utf-8").replace("\r\n", "\n")
    need(text.startswith("entangle/receipt-file/v1\n"), "not a receipt file")
    sections = re.findall(r"^-----BEGIN ENTANGLE RECEIPT-----\n(.*?)^-----END ENTANGLE RECEIPT-----$", text, re.S | re.M)
    need(len(sections) == 1, "the file does not hold one receipt")
    return base64_of(sections[0].replace("\n", ""), "the receipt is not base64")


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--policy", required=True)
    arguments.add_argument("--lines", action="store_true")
    arguments.add_argument("file", nargs="?")
    options = arguments.parse_args()
    with open(options.policy, "rb") as file:
        policy = Policy(file.read())
    if options.lines:
        for line in sys.stdin:
            try:
                print(check_receipt(policy, bytes.fromhex(line)))
            except Refused:
                print("refused")
        return 0
    try:
        with open(options.file, "rb") as file:
            print("Verified:", check_receipt(policy, read_file(file.read())))
    except Refused as why:
        print("Not verified:", why)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
