"""What each bucket must contain, and a small S3 client that writes and compares a million objects."""

import base64
import collections
import concurrent.futures
import hashlib
import html
import http.client
import itertools
import json
import random
import re
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple, TypeVar

import store
from harness import signing

T = TypeVar("T")
THREADS = 24
PATIENCE_S = 180
INLINE_LIMIT = 128 << 10
# A request for each of a million objects would take over an hour on two cores, so the tiny ones are written in transactions.
TINY, TRANSACTION_PUTS = 1000, 100
LISTED = re.compile(r"<Contents>.*?</Contents>", re.DOTALL)
KEY, ETAG, SIZE, NEXT = (re.compile(f"<{name}>(.*?)</{name}>") for name in ("Key", "ETag", "Size", "NextContinuationToken"))


class Stored(NamedTuple):
    size: int
    etag: str


Contents = dict[str, Stored]


def body(key: str, size: int) -> bytes:
    return hashlib.shake_128(key.encode()).digest(size)


def mixed_sizes(count: int, large_bytes: int, seed: str) -> list[int]:
    """`count` small objects, of which one in 50 goes to a pack file, and large ones of one to four chunks."""
    chance = random.Random(seed)
    sizes = [chance.randint(4 << 10, 64 << 10) if number % 50 == 0 else chance.randint(1, TINY) for number in range(count)]
    while large_bytes > 0:
        sizes.append(int(INLINE_LIMIT * 2 ** chance.uniform(0.1, 7)))
        large_bytes -= sizes[-1]
    chance.shuffle(sizes)
    return sizes


class Client:
    """Repeats a request after a server error or a broken connection, and counts those."""

    def __init__(self, host: str, connect: Callable[[], http.client.HTTPConnection], keys: Callable[[], signing.Keys]) -> None:
        self._host, self._connect, self._keys = host, connect, keys
        self._local = threading.local()
        self.retries: collections.Counter[str] = collections.Counter()

    @classmethod
    def of_cluster(cls, ca: Path, keys: Callable[[], signing.Keys]) -> "Client":
        host, context = "s3.example.org", ssl.create_default_context(cafile=ca)
        return cls(host, lambda: http.client.HTTPSConnection(host, timeout=60, context=context), keys)

    @classmethod
    def of_other_store(cls) -> "Client":
        return cls("{}:{}".format(*store.ADDRESS), lambda: http.client.HTTPConnection(*store.ADDRESS, timeout=60), lambda: store.ACCOUNT.keys)

    def attempt(self, method: str, target: str, data: bytes = b"") -> tuple[int, bytes]:
        if not hasattr(self._local, "connection"):
            self._local.connection = self._connect()
        connection = self._local.connection
        try:
            connection.request(method, target, data, signing.Account(0, *self._keys()).sign(method, target, {"host": self._host}))
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            connection.close()
            raise

    def request(self, method: str, target: str, data: bytes = b"") -> bytes:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                status, reply = self.attempt(method, target, data)
                if status < 300:
                    return reply
                assert status >= 500, f"{method} {target}: {status} {reply[:500]!r}"
                error = f"{status} {reply[:300]!r}"
            except (OSError, http.client.HTTPException) as failure:
                error = f"{type(failure).__name__} {failure}"
            assert time.monotonic() < deadline, f"{method} {target} still fails after {PATIENCE_S} s: {error}"
            self.retries[error.split()[0]] += 1
            time.sleep(0.5)

    def write(self, bucket: str, sizes: Mapping[str, int]) -> Contents:
        written: Contents = {}

        def put(keys: tuple[str, ...]) -> None:
            bodies = {key: body(key, sizes[key]) for key in keys}
            if len(keys) == 1:
                self.request("PUT", f"/{bucket}/{keys[0]}", bodies[keys[0]])
            else:
                puts = [{"put": {"bucket": bucket, "key": key, "base64": base64.b64encode(data).decode()}} for key, data in bodies.items()]
                self.request("POST", "/_entangle/v1/txn", json.dumps({"operations": puts}).encode())
            written.update({key: Stored(len(data), hashlib.md5(data).hexdigest()) for key, data in bodies.items()})

        requests = [(key,) for key, size in sizes.items() if size > TINY]
        requests += itertools.batched((key for key, size in sizes.items() if size <= TINY), TRANSACTION_PUTS)
        in_parallel(put, sorted(requests, key=lambda keys: keys[0].rpartition("/")[2]))
        return written

    def read(self, bucket: str, expected: Contents, keys: Iterable[str]) -> None:
        def get(key: str) -> None:
            found = self.request("GET", f"/{bucket}/{key}")
            assert found == body(key, expected[key].size), f"{bucket}/{key} has {len(found)} bytes that are not the {expected[key].size} written"

        in_parallel(get, keys)

    def list(self, bucket: str, prefix: str = "") -> Iterator[tuple[str, Stored]]:
        parameters = {"list-type": 2, "prefix": prefix}
        while True:
            page = self.request("GET", f"/{bucket}{signing.query(parameters)}").decode()
            for entry in LISTED.findall(page):
                yield KEY.search(entry)[1], Stored(int(SIZE.search(entry)[1]), html.unescape(ETAG.search(entry)[1]).strip('"'))
            if not (token := NEXT.search(page)):
                return
            parameters["continuation-token"] = html.unescape(token[1])

    def compare(self, bucket: str, expected: Contents, prefix: str = "", *, may_have_more: bool = False) -> None:
        listed = dict(self.list(bucket, prefix))
        wrong = [f"{key}: {listed.get(key)} instead of {stored}" for key, stored in expected.items() if listed.get(key) != stored]
        wrong += [] if may_have_more else [f"{key} should not exist" for key in listed.keys() - expected.keys()]
        assert not wrong, f"{len(wrong)} objects of {self._host}/{bucket} differ, such as {wrong[:5]}"


def sample(objects: Contents, count: int) -> list[str]:
    """Up to `count` small objects, and a tenth as many large ones. Each call chooses others."""
    small, large = ([key for key, stored in objects.items() if (stored.size > INLINE_LIMIT) == is_large] for is_large in (False, True))
    return random.sample(small, min(count, len(small))) + random.sample(large, min(count // 10, len(large)))


def wide_sample(objects: Contents, count: int) -> list[str]:
    """Up to `count` tiny objects, and all others."""
    tiny = [key for key, stored in objects.items() if stored.size <= TINY]
    return random.sample(tiny, min(count, len(tiny))) + [key for key, stored in objects.items() if stored.size > TINY]


def in_parallel(work: Callable[[T], None], items: Iterable[T]) -> None:
    """Stops at the first failure."""
    waiting = collections.deque(items)

    def worker() -> None:
        while True:
            try:
                item = waiting.popleft()
            except IndexError:
                return
            try:
                work(item)
            except Exception:
                waiting.clear()
                raise

    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        for done in [pool.submit(worker) for _ in range(THREADS)]:
            done.result()
