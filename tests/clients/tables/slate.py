"""SlateDB: writers at different nodes that fence each other, one of them while its node is killed and started again."""

import asyncio
import itertools
import multiprocessing
import os

from slatedb.uniffi import CloseReason, DbBuilder, KeyRange, ObjectStore

from place import REGION, equal, kill, node

# Tasks of a writer: several writes are on their way at any time.
LANES = 8
# As many writes are durable before something happens to their writer.
WRITES_BEFORE = 100
# In seconds; longer than this nothing may take. A node that was killed is started again meanwhile.
PATIENCE = 60
EVERYTHING = KeyRange(start=None, start_inclusive=False, end=None, end_inclusive=False)


async def open_at(number, bucket):
    # This store is told by the environment alone, when it is made; the access key is there already.
    os.environ |= {"AWS_ENDPOINT": node(number), "AWS_ALLOW_HTTP": "true", "AWS_REGION": REGION}
    return await asyncio.wait_for(DbBuilder("db", ObjectStore.resolve(f"s3://{bucket}")).build(), PATIENCE)


def value_of(key):
    return b"the value of " + key


async def rows_of(db):
    rows, found = await db.scan(EVERYTHING), {}
    while batch := await rows.next_batch(1000):
        found |= {row.key: row.value for row in batch}
    return found


class Writer:
    """Writes fresh keys until it is fenced."""

    def __init__(self, name, db):
        self.name, self.db, self.durable = name, db, set()
        self.lanes = [asyncio.create_task(self.write(lane)) for lane in range(LANES)]

    async def write(self, lane):
        for number in itertools.count():
            key = f"{self.name}/{lane}/{number:06}".encode()
            await (await self.db.put(key, value_of(key))).await_durable()
            self.durable.add(key)

    async def has_written(self):
        async with asyncio.timeout(PATIENCE):
            while len(self.durable) < WRITES_BEFORE:
                await asyncio.sleep(0.01)

    async def is_fenced(self):
        """Every task must end for that reason, and the database refuse what comes later."""
        ended = await asyncio.wait_for(asyncio.gather(*self.lanes, return_exceptions=True), PATIENCE)
        ended += await asyncio.gather(self.db.put(b"late", b"late"), return_exceptions=True)
        reasons = [getattr(error, "reason", error) for error in ended]
        equal(reasons, [CloseReason.FENCED] * (LANES + 1), f"why writer {self.name} ended")

    async def stop(self):
        for lane in self.lanes:
            lane.cancel()
        await asyncio.gather(*self.lanes, return_exceptions=True)
        await self.db.shutdown()


async def all_there(db, *writers):
    """Every durable write must be found, and what else is found must be whole."""
    found = await rows_of(db)
    for writer in writers:
        equal(sorted(writer.durable - found.keys()), [], f"durable writes of writer {writer.name} that are lost")
    equal([key for key, value in found.items() if value != value_of(key)], [], "keys with a wrong value")


async def fence_each_other(bucket):
    one = Writer("one", await open_at(0, bucket))
    await one.has_written()
    db = await open_at(1, bucket)
    await one.is_fenced()
    await all_there(db, one)

    two = Writer("two", db)
    await two.has_written()
    await asyncio.to_thread(kill, 1)
    db = await open_at(2, bucket)
    await all_there(db, one, two)
    three = Writer("three", db)
    await three.has_written()
    # Its node is back, and tells it that it is late.
    await two.is_fenced()
    await three.stop()

    for number in range(3):
        db = await open_at(number, bucket)
        await all_there(db, one, two, three)
        await db.shutdown()


def run(bucket):
    asyncio.run(fence_each_other(bucket))


def check_writers_fence_each_other(bucket):
    # A fenced writer keeps retrying its last upload, which succeeds once the bucket is emptied. That ends only with its process.
    process = multiprocessing.get_context("spawn").Process(target=run, args=(bucket,))
    process.start()
    process.join()
    equal(process.exitcode, 0, "the exit code of the writers' process")
