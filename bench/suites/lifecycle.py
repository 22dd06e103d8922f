"""Measures how fast a lifecycle rule expires objects across regions.

The rule has a date in the past, so all objects are due at once. A member counts removals at the end of each pass over 50,000
versions, so the rate is that from the end of the first pass to the end of the last.
"""

import base64
import hashlib
import subprocess
import sys
import time
from typing import Any

import wan
from harness import signing
from harness.polling import eventually
from support import networks, suite

RULE = (
    "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter></Filter>"
    "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>"
)
# Ends a run that hangs.
TIMEOUT_SECONDS = 1800
PASS_VERSIONS = 50_000


def set_rule(system: Any) -> None:
    digest = base64.b64encode(hashlib.md5(RULE.encode(), usedforsecurity=False).digest()).decode()
    url = f"{system.to_load[-1]}/{wan.BUCKET}?lifecycle="
    request = [*signing.curl(), "-X", "PUT", "-H", f"Content-MD5: {digest}", "--data-binary", RULE, url]
    subprocess.run(system.wan.command(system.wan.regions[0], request), check=True)


def moment_of(system: Any, removals: int) -> tuple[float, float]:
    """Waits for at least this many removals. Returns the time and their number then."""

    def removed() -> float:
        return float(sum(system.metrics(region)["entangle_expired_versions_total"] for region in system.wan.regions))

    eventually(f"{removals:,} objects have expired", lambda: removed() >= removals, TIMEOUT_SECONDS)
    return time.monotonic(), removed()


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("set", nargs="?", default="gcp3", choices=list(wan.SETS), help="the network")
    parser.add_argument("--objects", type=int, default=200_000, help="default: %(default)s")
    options = parser.parse_args()
    if options.objects < 2 * PASS_VERSIONS:
        parser.error(f"--objects must be at least {2 * PASS_VERSIONS:,}, which is two passes")
    print(f"# Lifecycle rules across regions\n\n{suite.heading(options)}")
    with networks.running(networks.Defaults, options.set, options) as system:
        load = {"size": 100, "clients": 1024, "requests": options.objects, "warm_up": 0}
        wan.bench(system, system.wan.regions[0], "put", **load)()
        set_rule(system)
        (began, first), (ended, last) = moment_of(system, 1), moment_of(system, options.objects)
    wan.table(sys.stdout, ["Network", "Objects", "Expired a second"], [[options.set, f"{options.objects:,}", f"{(last - first) / (ended - began):,.0f}"]])


if __name__ == "__main__":
    main()
