"""An S3 application that remembers its acknowledged writes. Like an SDK, it retries timeouts and server errors."""

import collections
import concurrent.futures
import contextlib
import itertools
import random
import subprocess
import threading
from collections.abc import Iterator, Sequence

from harness import signing
from harness.polling import until

# Objects that are stored with the metadata at every member, and objects whose chunks only some members hold.
SIZES = (1, 4_000, 300_000, 2_000_000)
ATTEMPT_TIMEOUT_S = 10
RETRY_TIMEOUT_S = 180


class Bucket:
    """A bucket at one URL. `flags` are curl's."""

    def __init__(self, url: str, keys: signing.Keys, flags: Sequence[str] = ()) -> None:
        self.url = url
        self.curl = [*signing.curl(keys), *flags, "--max-time", str(ATTEMPT_TIMEOUT_S), "--write-out", "%{stderr}\n%{http_code}"]
        # The attempts that were repeated, by their error.
        self.retries: collections.Counter[str] = collections.Counter()

    def request(self, key: str, body: bytes | None = None) -> tuple[int, bytes]:
        """Sends a PUT if there is a body, and otherwise a GET."""
        upload = [] if body is None else ["--request", "PUT", "--header", "content-type: image/jpeg", "--data-binary", "@-"]

        def attempt() -> tuple[int, bytes]:
            done = subprocess.run([*self.curl, *upload, f"{self.url}/{key}"], input=body or b"", capture_output=True, check=False)
            message, _, status = done.stderr.decode().rpartition("\n")
            if done.returncode == 0 or 400 <= int(status) < 500:
                return int(status), done.stdout
            self.retries[status if int(status) >= 500 else f"curl's exit code {done.returncode}"] += 1
            raise ConnectionError(message)

        return until(f"{self.url}/{key} responds", attempt, RETRY_TIMEOUT_S, 0.5, (ConnectionError,))

    def write(self, key: str, size: int) -> dict[str, int]:
        status, _ = self.request(key, contents(key, size))
        assert status == 200, f"PUT {self.url}/{key} returned {status}"
        return {key: size}

    def write_all_sizes(self, prefix: str, rounds: int) -> dict[str, int]:
        """Returns the size of each object, by key."""
        written: dict[str, int] = {}
        for number, size in enumerate(SIZES * rounds):
            written |= self.write(f"{prefix}/{number}", size)
        return written

    def write_repeatedly(self, key: str, times: int) -> None:
        """Writes one byte, over one connection."""
        subprocess.run([*self.curl, "--request", "PUT", "--data-binary", "@-", *[f"{self.url}/{key}"] * times], input=contents(key, 1), capture_output=True, check=True)

    def check(self, objects: dict[str, int]) -> None:
        assert objects
        for key, size in objects.items():
            status, body = self.request(key)
            assert status == 200, f"GET {self.url}/{key} returned {status}"
            assert body == contents(key, size), f"{self.url}/{key} has {len(body)} bytes that are not the {size} written"
        print(f"ok: {len(objects)} objects are intact at {self.url}")

    @contextlib.contextmanager
    def writing(self, prefix: str) -> Iterator[dict[str, int]]:
        """Writes in the background until the end of the `with` block. The result grows with each acknowledged write."""
        written: dict[str, int] = {}
        stop = threading.Event()

        def write_until_stopped() -> None:
            for number, size in enumerate(itertools.cycle(SIZES)):
                written.update(self.write(f"{prefix}/{number}", size))
                if stop.wait(0.3):
                    return

        with concurrent.futures.ThreadPoolExecutor() as pool:
            writer = pool.submit(write_until_stopped)
            try:
                yield written
            finally:
                stop.set()
                writer.result()


def contents(key: str, size: int) -> bytes:
    return random.Random(key).randbytes(size)
