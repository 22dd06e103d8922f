"""Measures snapshot transfer to a new member against a large object on the same link.

Exits with 3 if the state moves at less than half the speed of the large object.
"""

import sys
import time

import wan
from support import networks, suite

OLD, NEW = "old", "new"
MEGABYTE = 1_000_000


class Growing(wan.Entangle):
    """Fills the first member before the second one is added, and times that."""

    join_seconds = 0.0

    def until_ready(self, region: str) -> None:
        super().until_ready(region)
        if region == OLD:
            wan.say("-- filling the first member")
            size = self.options.object_size
            wan.bench(self, OLD, "put", size=size, requests=self.options.megabytes * MEGABYTE // size, warm_up=0)()
            # The state is fetched as of its last stored cut.
            time.sleep(3)

    def add(self, first: str, region: str) -> bool:
        began = time.monotonic()
        is_member = super().add(first, region)
        if is_member:
            self.until_ready(region)
        self.join_seconds += time.monotonic() - began
        return is_member


def measure(system: Growing) -> bool:
    """Prints the table, and returns whether the state moved at half the speed of a large object."""
    fetched = system.metrics(NEW)["entangle_states_fetched_bytes_total"] / MEGABYTE
    wan.say("-- large objects")
    # Two members both keep a copy, so each PUT crosses the link before it is acknowledged.
    large = system.options.large_megabytes
    put = wan.bench(system, OLD, "put", size=large * MEGABYTE, clients=1, requests=2, warm_up=0, timeout=600)()
    moved = {"state, until the member is ready": (fetched, system.join_seconds), "large objects": (2 * large, put["seconds"])}
    rows = [[name, f"{size:.0f}", f"{seconds:.1f}", f"{size / seconds:.1f}"] for name, (size, seconds) in moved.items()]
    wan.table(sys.stdout, [f"{system.options.round_trip_ms} ms round trip", "MB", "seconds", "MB/s"], rows)
    state_speed, object_speed = (size / seconds for size, seconds in moved.values())
    print(f"The state moves at {state_speed / object_speed:.2f} times the speed of a large object.")
    return state_speed >= object_speed / 2


def main() -> None:
    parser = suite.parser(__doc__)
    parser.add_argument("--megabytes", type=int, default=1000, help="of the state")
    parser.add_argument("--object-size", type=int, default=100_000, help="bytes of each object in the state, up to 128 KiB")
    parser.add_argument("--large-megabytes", type=int, default=128, help="of each of the two large objects")
    parser.add_argument("--round-trip-ms", type=int, default=200)
    options = parser.parse_args()
    networks.require()
    print(suite.heading(options))
    matrix = {OLD: {OLD: 0, NEW: options.round_trip_ms}, NEW: {OLD: options.round_trip_ms, NEW: 0}}
    with networks.running(Growing, matrix, options) as system:
        passes = measure(system)
    sys.exit(0 if passes else 3)


if __name__ == "__main__":
    main()
