"""Reads stored messages without leases. It never skips an offset in silence, unless compaction has removed it."""

import collections
import datetime
from typing import Any, Self

from . import _topics
from ._errors import MessagesMissing, Refused, Unavailable
from ._http import Http, Query, topic_path
from ._message import Message
from ._wire import read_messages, read_object, unix_ms

RUN = 1000


class Replay:
    """The messages, for `async for`. Unlike a generator, it goes on after it has raised an error."""

    def __init__(self, http: Http, topic: str, partition: int | None, offset: int | None, since: datetime.datetime | None) -> None:
        if offset is not None and (partition is None or since is not None):
            raise ValueError("offset needs a partition, and excludes since")
        self._http, self._topic = http, topic
        self._selected = {} if partition is None else {"partition": partition}
        self._since_ms = None if since is None else unix_ms("since", since)
        # The stats of the partitions that are left, from the start of the replay. `_at` is the next offset in the first of them.
        self._left: collections.deque[dict[str, Any]] | None = None
        self._at = self._offset = offset
        self.fetched = collections.deque[Message | MessagesMissing]()

    async def fetch(self) -> None:
        """Fills `fetched`, unless the replay is at its end. After an error, the next call repeats the step that has failed."""
        if self._left is None:
            self._left = collections.deque((await _topics.get(self._http, self._topic, **self._selected))["partition_stats"])
        while self._left and not self.fetched:
            partition = self._left[0]["index"]
            if "high_watermark" not in self._left[0]:
                self._left[0] = await self._stats(partition)
            if self._at is None:
                self._at = await self._start(partition)
            end = _end(self._left[0])
            if self._offset is not None and self._offset > end:
                raise Refused(409, f"offset {self._offset} lies beyond the end of partition {partition}, which is {end}")
            if self._at < end:
                self._at = await self._read(partition, self._at, end)
            else:
                self._left.popleft()
                self._at = None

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

    async def _read(self, partition: int, at: int, end: int) -> int:
        """Adds one run of messages to `fetched`, and returns the next offset."""
        query: Query = {"partition": partition, "offset": at, "max": min(RUN, end - at), "wait": "1s"}
        answer = await self._http.request("GET", topic_path(self._topic, "consume"), query)
        messages, rest = read_messages(self._topic, answer)
        is_compacted = rest["compacted"]
        for message, _ in messages:
            if message.offset > at and not is_compacted:
                self.fetched.append(MessagesMissing(self._topic, partition, at, message.offset))
            self.fetched.append(message)
            at = message.offset + 1
        if rest["next_offset"] > at and not is_compacted:
            self.fetched.append(MessagesMissing(self._topic, partition, at, rest["next_offset"]))
        return int(rest["next_offset"]) if messages else end

    async def _start(self, partition: int) -> int:
        if self._since_ms is None:
            # Retention may have deleted messages while earlier partitions were read.
            return int((await self._stats(partition)).get("oldest_offset", 0))
        query = {"partition": partition, "time": self._since_ms}
        return int(read_object(await self._http.request("GET", topic_path(self._topic, "offsets"), query), "offset")["offset"])

    async def _stats(self, partition: int) -> dict[str, Any]:
        stats: dict[str, Any] = (await _topics.get(self._http, self._topic, partition=partition))["partition_stats"][0]
        if "high_watermark" not in stats:
            raise Unavailable(f"{self._topic}/{partition} is unavailable: {stats.get('reason', 'the broker gives no reason')}")
        return stats


def _end(stats: dict[str, Any]) -> int:
    """Returns where a partition ends once it has all accepted messages. Under load, that can be a little too high."""
    return int(max(stats["high_watermark"], stats.get("consumer_offset", 0) + stats.get("lag_messages", 0)))
