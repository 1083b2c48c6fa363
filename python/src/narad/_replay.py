"""Reads stored messages without leases. It never skips an offset in silence, unless compaction has removed it."""

import collections
import datetime
from collections.abc import AsyncIterator
from typing import Any, Self

from . import _topics
from ._errors import MessagesMissing, NaradError, Unavailable
from ._http import Http, Query, topic_path
from ._message import Message
from ._wire import read_messages, read_object, unix_ms

RUN = 1000
Run = collections.deque[Message | MessagesMissing]


class Replay:
    """The messages, for `async for`. Unlike a generator, it goes on after it has raised `MessagesMissing`."""

    def __init__(self, http: Http, topic: str, partition: int | None, offset: int | None, since: datetime.datetime | None) -> None:
        if offset is not None and (partition is None or since is not None):
            raise ValueError("offset needs a partition, and excludes since")
        self._runs = _runs(http, topic, partition, offset, None if since is None else unix_ms(since))
        self._failure: BaseException | None = None
        self.fetched = Run()

    async def fetch(self) -> None:
        """Fills `fetched`, unless the replay is at its end."""
        # A generator that has raised looks as if it had ended.
        if self._failure:
            raise NaradError(f"the replay has failed before: {self._failure!r}")
        try:
            while not self.fetched and (run := await anext(self._runs, None)) is not None:
                self.fetched = run
        except BaseException as error:
            self._failure = error
            raise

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


async def _runs(http: Http, topic: str, partition: int | None, offset: int | None, since_ms: int | None) -> AsyncIterator[Run]:
    selected = {} if partition is None else {"partition": partition}
    for stats in (await _topics.get(http, topic, **selected))["partition_stats"]:
        index, end = stats["index"], _end(topic, stats)
        at = await _start(http, topic, index, since_ms) if offset is None else offset
        while at < end:
            query: Query = {"partition": index, "offset": at, "max": min(RUN, end - at), "wait": "1s"}
            leased, rest = read_messages(await http.request("GET", topic_path(topic, "consume"), query))
            run, is_compacted = Run(), rest.get("compacted")
            for message, _ in leased:
                if message.offset > at and not is_compacted:
                    run.append(MessagesMissing(topic, index, at, message.offset))
                run.append(message)
                at = message.offset + 1
            if rest["next_offset"] > at and not is_compacted:
                run.append(MessagesMissing(topic, index, at, rest["next_offset"]))
            at = rest["next_offset"] if leased else end
            yield run


async def _start(http: Http, topic: str, partition: int, since_ms: int | None) -> int:
    if since_ms is None:
        # Retention may have deleted messages while earlier partitions were read.
        return int((await _topics.get(http, topic, partition=partition))["partition_stats"][0].get("oldest_offset", 0))
    query = {"partition": partition, "time": since_ms}
    return int(read_object(await http.request("GET", topic_path(topic, "offsets"), query))["offset"])


def _end(topic: str, stats: dict[str, Any]) -> int:
    """Returns where a partition ends once it has all accepted messages. Under load, that can be a little too high."""
    if "high_watermark" not in stats:
        raise Unavailable(f"{topic}/{stats['index']} is unavailable: {stats.get('reason', 'the broker gives no reason')}")
    return int(max(stats["high_watermark"], stats.get("consumer_offset", 0) + stats.get("lag_messages", 0)))
