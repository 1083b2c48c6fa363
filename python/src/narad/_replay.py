"""Reads stored messages without leases. It never skips an offset in silence, unless compaction has removed it."""

import asyncio
import collections
import datetime
from typing import Any, Self

from . import _topics
from ._errors import MessagesMissing, Refused, Unavailable
from ._http import Http, Query, json_body, now, topic_path
from ._message import Message
from ._wire import read_messages, read_object, unix_ms

RUN = 1000
WAIT = "1s"
# The shortest time between two waits for new messages, in seconds. A broker that stops does not wait.
LOOK_AGAIN = 0.1
# The time between two questions whether a transaction has ended, in seconds.
TRANSACTION_PAUSE = 0.25


class Replay:
    """The messages, for `async for`. Unlike a generator, it goes on after it has raised an error."""

    def __init__(
        self, http: Http, topic: str, partition: int | None, offset: int | None, since: datetime.datetime | None, follow: bool
    ) -> None:
        if offset is not None and (partition is None or since is not None):
            raise ValueError("offset needs a partition, and excludes since")
        self._http, self._topic = http, topic
        self._selected = {} if partition is None else {"partition": partition}
        self._since_ms = None if since is None else unix_ms("since", since)
        self._follow = follow
        self._topic_id: str | None = None
        self._partitions = 0
        # A round reads each partition up to the end that it had when the round began. These are the stats of those that are left.
        self._left = collections.deque[dict[str, Any]]()
        # The next offset in each partition.
        self._at = {} if partition is None or offset is None else {partition: offset}
        self.fetched = collections.deque[Message | MessagesMissing]()

    async def fetch(self) -> None:
        """Fills `fetched`, unless the replay is at its end. After an error, the next call repeats the step that has failed."""
        while not self.fetched:
            if self._left:
                await self._step()
            elif self._topic_id is None:
                await self._begin()
            elif self._follow:
                await self._wait_for_more()
            else:
                return

    async def _begin(self) -> None:
        topic = await _topics.get(self._http, self._topic, **self._selected)
        self._topic_id, self._partitions = topic["id"], topic["partitions"]
        self._left += topic["partition_stats"]

    async def _wait_for_more(self) -> None:
        asked_at = now()
        # A partition without an offset was not selected, or is new.
        unread = None if self._selected else 0
        body = json_body({"offsets": [self._at.get(partition, unread) for partition in range(self._partitions)]})
        answer = await self._http.request("POST", topic_path(self._topic, "follow"), {"wait": WAIT}, body, is_read=True)
        news = read_object(answer, "id", "partitions")
        if news["id"] != self._topic_id:
            raise Refused(404, f"the topic {self._topic} was deleted, and another has its name")
        for end in news["partitions"]:
            self._partitions = max(self._partitions, end["partition"] + 1)
            if self._selected.get("partition") in (None, end["partition"]):
                self._left.append({"index": end["partition"], "high_watermark": end["high_watermark"]})
        if not self._left:
            await asyncio.sleep(asked_at + LOOK_AGAIN - now())

    async def _step(self) -> None:
        partition = self._left[0]["index"]
        if "high_watermark" not in self._left[0]:
            self._left[0] = await self._stats(partition)
        end = self._left[0]["high_watermark"]
        if partition not in self._at:
            self._at[partition] = await self._start(partition, end)
        elif self._at[partition] > end:
            raise Refused(409, f"offset {self._at[partition]} lies beyond the end of partition {partition}, which is {end}")
        at = self._at[partition]
        if at < end:
            await self._read(partition, end)
        is_held = at == self._at[partition] < end
        # A replay that follows reads the other partitions meanwhile, and comes back to this one.
        if is_held and not self._follow:
            await self._until_readable(partition, at + 1)
        elif is_held or self._at[partition] >= end:
            self._left.popleft()

    def take(self, at_end: type[Exception]) -> Message:
        if not self.fetched:
            raise at_end
        if isinstance(item := self.fetched.popleft(), MessagesMissing):
            raise item
        return item

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message:
        await self.fetch()
        return self.take(StopAsyncIteration)

    async def _read(self, partition: int, end: int) -> None:
        """Adds one run of the messages below `end` to `fetched`. The broker ends a run at an open transaction."""
        at = self._at[partition]
        query: Query = {"partition": partition, "offset": at, "max": min(RUN, end - at), "wait": WAIT}
        answer = await self._http.request("GET", topic_path(self._topic, "consume"), query)
        messages, rest = read_messages(self._topic, answer)
        is_compacted = rest["compacted"]
        for message, _ in messages:
            if message.offset >= end:
                break
            if message.offset > at and not is_compacted:
                self.fetched.append(MessagesMissing(self._topic, partition, at, message.offset))
            self.fetched.append(message)
            at = message.offset + 1
        next_offset = min(rest["next_offset"], end)
        if next_offset > at and not is_compacted:
            self.fetched.append(MessagesMissing(self._topic, partition, at, next_offset))
        self._at[partition] = max(at, next_offset)

    async def _start(self, partition: int, end: int) -> int:
        if self._since_ms is None:
            # Retention may have deleted messages while earlier partitions were read.
            return int((await self._stats(partition)).get("oldest_offset", 0))
        found = await self._search(partition, self._since_ms)
        # A search also stops at an open transaction. Older messages can lie behind that.
        if "timestamp_ms" not in found and found["offset"] < end:
            await self._until_readable(partition, end)
            found = await self._search(partition, self._since_ms)
        return int(found["offset"])

    async def _search(self, partition: int, since_ms: int) -> dict[str, Any]:
        query = {"partition": partition, "time": since_ms}
        return read_object(await self._http.request("GET", topic_path(self._topic, "offsets"), query), "offset")

    async def _until_readable(self, partition: int, end: int) -> None:
        """Waits until no open transaction keeps readers from reaching `end`. It begins with a pause, so a caller can repeat it."""
        while True:
            await asyncio.sleep(TRANSACTION_PAUSE)
            stats = await self._stats(partition)
            if (now_ends := stats["high_watermark"]) < end:
                raise Refused(409, f"partition {partition} has lost its end during the replay, and now ends at offset {now_ends}")
            if "open_transaction" not in stats or stats["open_transaction"]["stable_offset"] >= end:
                return

    async def _stats(self, partition: int) -> dict[str, Any]:
        stats: dict[str, Any] = (await _topics.get(self._http, self._topic, partition=partition))["partition_stats"][0]
        if "high_watermark" not in stats:
            raise Unavailable(f"{self._topic}/{partition} is unavailable: {stats.get('reason', 'the broker gives no reason')}")
        return stats
