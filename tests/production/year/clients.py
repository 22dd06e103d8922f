"""Two applications that never stop: one uses boto3, and the other rclone. Both keep their program's default retries."""

import collections
import io
import itertools
import random
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

import boto3
import botocore.exceptions
import store
from deployment import ENDPOINT
from harness import processes
from harness.polling import until
from harness.signing import Keys

from .objects import Contents, Stored, body

T = TypeVar("T")
BUCKET = "uploads"
PREFIX = "app/"
SIZES = (1, 700, 5_000, 60_000, 300, 20_000, 200_000, 2_000)
# One upload in this many has two parts.
MULTIPART_EVERY, MULTIPART_SIZE = 200, 9 << 20
PAUSE_S = 0.5
SYNC_PAUSE_S = 5


@dataclass
class Experience:
    """What the applications have seen during one step."""

    calls: int = 0
    written_bytes: int = 0
    read_bytes: int = 0
    # Attempts that boto3 has repeated, and failures that have reached an application.
    retries: int = 0
    errors: collections.Counter[str] = field(default_factory=collections.Counter)
    longest_pause_s: float = 0


class Applications:
    def __init__(self, directory: Path, ca: Path, keys: Keys) -> None:
        self._directory, self._ca = directory, ca
        self.use(keys)
        # The objects below PREFIX whose upload was acknowledged. They are never changed.
        self.acknowledged: Contents = {}
        # While this is set, acknowledged writes may be lost.
        self.expect_loss = threading.Event()
        self._seen = Experience()
        self._stop = threading.Event()
        self._failure: BaseException | None = None
        self._rounds = {"boto3": 0, "rclone": 0}
        self._threads = [threading.Thread(target=self._repeat, args=each, daemon=True) for each in (("boto3", self._use_sdk), ("rclone", self._sync))]
        for thread in self._threads:
            thread.start()

    def use(self, keys: Keys) -> None:
        self.keys = keys
        self.s3 = boto3.Session(*keys, region_name="us-east-1").client("s3", endpoint_url=ENDPOINT, verify=str(self._ca))
        self.s3.meta.events.register("after-call.s3", self._count_retries)

    def take_experience(self) -> Experience:
        seen, self._seen = self._seen, Experience()
        return seen

    def wait_for_progress(self) -> None:
        """Each application completes the round that it is in. Raises the failure of one that has received a wrong result."""
        before = dict(self._rounds)
        until("both applications complete a round", lambda: self._failure or all(self._rounds[name] > count for name, count in before.items()), 300)
        if self._failure:
            raise self._failure

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(300)
            assert not thread.is_alive(), "an application still repeats a failing request"
        if self._failure:
            raise self._failure

    def rclone(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        """The remotes are `entangle` and `offsite`."""
        variables = {}
        for name, endpoint, (key, secret) in (("ENTANGLE", ENDPOINT, self.keys), ("OFFSITE", store.ACCOUNT.url, store.ACCOUNT.keys)):
            settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": endpoint, "ACCESS_KEY_ID": key, "SECRET_ACCESS_KEY": secret}
            variables |= {f"RCLONE_CONFIG_{name}_{setting}": value for setting, value in settings.items()}
        command = ["rclone", "--config", "/dev/null", "--ca-cert", self._ca, *arguments]
        return subprocess.run(list(map(str, command)), env=processes.environment(variables), capture_output=True, text=True, check=False)

    def _repeat(self, name: str, one_round: Callable[[int], None]) -> None:
        try:
            for number in itertools.takewhile(lambda _: not self._stop.is_set(), itertools.count()):
                one_round(number)
                self._rounds[name] += 1
        except Exception as failure:  # noqa: BLE001 - the main thread raises it.
            self._failure = failure

    def _use_sdk(self, number: int) -> None:
        key = f"{PREFIX}{number:08}"
        data = body(key, MULTIPART_SIZE if number % MULTIPART_EVERY == MULTIPART_EVERY - 1 else SIZES[number % len(SIZES)])
        scratch, version = "scratch", str(number).encode()
        try:
            self._call(lambda: self.s3.upload_fileobj(io.BytesIO(data), BUCKET, key), written=len(data))
            head = self._call(lambda: self.s3.head_object(Bucket=BUCKET, Key=key))
            self.acknowledged[key] = Stored(len(data), head["ETag"].strip('"'))
            earlier, stored = random.choice(list(self.acknowledged.items()))
            assert self._get(earlier) == body(earlier, stored.size), f"{earlier} has changed"

            # The proxy sends each of these to another member.
            self._call(lambda: self.s3.put_object(Bucket=BUCKET, Key=scratch, Body=version))
            assert self._get(scratch) == version, f"a read after write {number} is stale"
            self._call(lambda: self.s3.delete_object(Bucket=BUCKET, Key=scratch))
            assert not self._call(lambda: self.s3.list_objects_v2(Bucket=BUCKET, Prefix=scratch))["KeyCount"], "a deleted object is listed"
        except (AssertionError, botocore.exceptions.ClientError):
            if not self.expect_loss.is_set():
                raise
        self._stop.wait(PAUSE_S)

    def _get(self, key: str) -> bytes:
        data = self._call(lambda: self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
        self._seen.read_bytes += len(data)
        return data

    def _call(self, call: Callable[[], T], written: int = 0) -> T:
        """Repeats the call until it succeeds, unless the error is the client's."""
        began = time.monotonic()
        while True:
            try:
                result = call()
                break
            except botocore.exceptions.ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] < 500:
                    raise
                self._failed(error.response["Error"]["Code"], error)
            except botocore.exceptions.FlexibleChecksumError:
                raise
            except botocore.exceptions.BotoCoreError as error:
                self._failed(type(error).__name__, error)
            time.sleep(1)
        seen = self._seen
        seen.calls += 1
        seen.written_bytes += written
        seen.longest_pause_s = max(seen.longest_pause_s, time.monotonic() - began)
        return result

    def _failed(self, kind: str, detail: object) -> None:
        if not self._seen.errors[kind]:
            print(f"an application has received: {detail}")
        self._seen.errors[kind] += 1

    def _count_retries(self, parsed: dict, **_: object) -> None:
        self._seen.retries += parsed.get("ResponseMetadata", {}).get("RetryAttempts", 0)

    def _sync(self, number: int) -> None:
        """Adds a file to a folder, changes one and deletes one, and mirrors the folder."""
        folder, remote = self._directory / "folder", f"entangle:{BUCKET}/folder"
        folder.mkdir(exist_ok=True)
        for name in (number, number - 3):
            self._seen.written_bytes += (folder / str(name)).write_bytes(random.randbytes(SIZES[name % len(SIZES)]))
        (folder / str(number - 8)).unlink(missing_ok=True)
        while (done := self.rclone("sync", folder, remote)).returncode:
            self._failed("rclone", done.stderr[-500:])
            time.sleep(1)
        done = self.rclone("check", "--download", "--combined", "-", folder, remote)
        # `=` marks an equal file, and `!` one that could not be read.
        wrong = [line for line in done.stdout.splitlines() if line[0] not in "=!"]
        assert not wrong or self.expect_loss.is_set(), f"the mirrored folder differs: {wrong}"
        self._seen.read_bytes += sum(file.stat().st_size for file in folder.iterdir())
        if done.returncode:
            self._failed("rclone check", done.stderr[-500:])
        self._stop.wait(SYNC_PAUSE_S)
