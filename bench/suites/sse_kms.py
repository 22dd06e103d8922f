"""Measures PUTs and GETs with SSE-KMS against SSE-S3, as bucket defaults, on three local nodes.

The two alternate, each on a new cluster. A warm-up fills the nodes' key caches, so the speed of the key service does not count.
That service is a script around `openssl`. SSE-KMS must reach 0.9 times the rate of SSE-S3 in the median round, without a failure.
"""

import argparse
import functools
import json
import pathlib
import statistics
import sys

import saturation
import wan
from harness.nodes import default_binary
from support import rounds, stores, suite

BUCKET, KEY, RATIO_MIN = "encrypted", "bench", 0.9
ALGORITHMS = {"SSE-S3": "AES256", "SSE-KMS": "aws:kms"}
# The operation, the size and the number of clients and of objects to read.
LOADS = {f"{op.upper()} {size}": (op, size, clients) for size, clients in (("1KiB", 96), ("1MiB", 12)) for op in ("put", "get")}
KEY_SERVICE = """if [ "$1" = wrap ]; then mode=-e; else mode=-d; fi
exec openssl enc "$mode" -aes-256-cbc -pbkdf2 -pass "pass:$2"
"""


class WithKeyService(stores.Defaults):
    def __init__(self, folder: pathlib.Path, nodes: int) -> None:
        super().__init__(folder, nodes)
        script = folder / "key-service.sh"
        script.write_text(KEY_SERVICE)
        self.variables = {"ENTANGLE_KMS_SERVICE": "command", "ENTANGLE_KMS_COMMAND": f"/bin/sh,{script}"}


def create_bucket(store: WithKeyService, algorithm: str) -> None:
    store.ask("kms", "add", KEY)
    document = f"<SSEAlgorithm>{algorithm}</SSEAlgorithm>" + (f"<KMSMasterKeyID>{KEY}</KMSMasterKeyID>" if algorithm == "aws:kms" else "")
    for element in ("ApplyServerSideEncryptionByDefault", "Rule", "ServerSideEncryptionConfiguration"):
        document = f"<{element}>{document}</{element}>"
    for target, body in (("", ""), ("?encryption=", document), ("/probe", "probe")):
        reply = store.cluster.request("n0", "PUT", f"/{BUCKET}{target}", body.encode())
        assert reply.status == 200, reply
    assert reply.headers["x-amz-server-side-encryption"] == algorithm, f"the default encryption has no effect: {reply.headers}"


def measure(name: str, options: argparse.Namespace) -> rounds.Figures:
    figures: rounds.Figures = {"failed": 0}
    with rounds.local_cluster(WithKeyService, saturation.NODES, options.folder) as store:
        create_bucket(store, ALGORITHMS[name])
        command = ["bench", "--json", "--bucket", BUCKET, "--warm-up", 1, "--seconds", options.seconds]
        command += [f"--at=here={store.cluster.url(node)}" for node in store.cluster.processes]
        for row, (op, size, clients) in LOADS.items():
            report = json.loads(store.ask(*command, "--op", op, "--size", size, "--clients", clients, "--objects", clients))["bench"]
            figures[row] = report["per_second"]
            figures["failed"] += sum(report["errors"].values())
    return figures


def main() -> None:
    options = suite.parser(__doc__, rounds=5, seconds=4).parse_args()
    print(f"# SSE-KMS against SSE-S3\n\n{suite.heading(options, default_binary())}")
    print(f"Requests a second: medians and ranges of {options.rounds} rounds of {options.seconds:g} s. Ratios are per round.\n")
    missing: list[str] = []
    found = rounds.alternate(ALGORITHMS, options.rounds, functools.partial(measure, options=options), missing)
    if len(found) < len(ALGORITHMS):
        sys.exit("\n".join(missing))
    base, kms = found.values()
    rows = [[row, rounds.spread(base, row), rounds.spread(kms, row), rounds.ratio(kms, base, row)] for row in LOADS]
    wan.table(sys.stdout, ["", *found, "Ratio"], [*rows, ["Failed", rounds.total(base, "failed"), rounds.total(kms, "failed"), ""]])
    if missing:
        sys.exit("\n".join(missing))
    lowest = min(statistics.median(run[row] for run in rounds.ratios(kms, base, row).values()) for row in LOADS)
    sys.exit(3 if lowest < RATIO_MIN or any(run["failed"] for run in kms.values()) else 0)


if __name__ == "__main__":
    main()
