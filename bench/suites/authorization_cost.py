"""Counts the share of authorisation in the instructions of a 1 KiB GET that is signed with one of 10,000 access keys.

Authorisation is the lookup of the limited key and the decision. The check of the signature is not part of it.
Fails at 3 %. Needs valgrind, curl 7.75, and a binary that has its symbols.
"""

import hashlib
import json
import re
import subprocess
import sys
from pathlib import Path

from harness import nodes, processes, signing
from support import callgrind, suite

OBJECT, SECRET_KEY, SHARE_MAX = "/bench/app/object", "bench-secret-0123456789", 0.03


def fill(work: Path, keys: int) -> None:
    requests = [("PUT", "/bench", b""), ("PUT", OBJECT, bytes(1024))]
    for number in range(keys):
        key = {"access_key": f"app-{number}", "secret_key": SECRET_KEY, "rights": {"allow": ["read:s3://bench/app/"]}}
        requests.append(("POST", "/_entangle/v1/keys", json.dumps(key).encode()))
    with nodes.Program(work).node("data") as node:
        connection = signing.Connection(node.account)
        for method, path, body in requests:
            reply = connection.call(method, path, body, {"x-amz-content-sha256": hashlib.sha256(body).hexdigest()})
            assert reply.status < 300, reply
        connection.close()
        processes.stop(node.process)


def profile(work: Path, gets: int) -> str:
    with callgrind.program(work).node("data") as node:
        for count, then in ((1, "--instr=on"), (gets, "--instr=off")):
            subprocess.run(signing.curl(("app-0", SECRET_KEY)) + [node.account.url + OBJECT] * count, stdout=subprocess.DEVNULL, check=True)
            callgrind.control(node, then)
        processes.stop(node.process)
    return subprocess.check_output(["callgrind_annotate", "--inclusive=yes", "--threshold=100", "--auto=no", work / "counted"], text=True)


def instructions(annotated: str, pattern: str) -> int:
    lines = [line for line in annotated.splitlines() if re.search(pattern, line)]
    print(*lines, sep="\n")
    return sum(int(line.split()[0].replace(",", "")) for line in lines)


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--keys", type=int, default=9999, help="beside the root key")
    parser.add_argument("--gets", type=int, default=2000)
    options = parser.parse_args()
    with processes.workspace(options.folder) as work:
        fill(work, options.keys)
        annotated = profile(work, options.gets)
    total = instructions(annotated, "PROGRAM TOTALS")
    # Inclusive costs count a nested function twice, so their sum is an upper bound. The lookup of the key calls the signature check.
    part = instructions(annotated, "access::(authorize::|principal|auth::identities)")
    part -= instructions(annotated, r"access::auth::v4::Claimed::verify \[")
    print(f"{total // options.gets} instructions per GET, at most {part // options.gets} of them for authorisation: {part / total:.2%}")
    sys.exit(0 if 0 < part < SHARE_MAX * total else 1)


if __name__ == "__main__":
    main()
