"""Reads stored messages without leases. It never skips an offset in silence, unless compaction has removed it."""

import datetime
from collections.abc import AsyncGenerator
from typing import Any

from . import _topics
from ._errors import MessagesMissing, Unavailable
from ._http import Http, Query, topic_path
from ._message import Message
from ._wire import read_messages, read_object, unix_ms

RUN = 1000


def replay(
    http: Http, topic: str, partition: int | None, offset: int | None, since: datetime.datetime | None
) -> AsyncGenerator[list[Message], None]:
    """Checks the arguments at once, and returns the messages in runs."""
    if offset is not None and (partition is None or since is not None):
        raise ValueError("offset needs a partition, and excludes since")
    return _runs(http, topic, partition, offset, None if since is None else unix_ms(since))


async def _runs(
    http: Http, topic: str, partition: int | None, offset: int | None, since_ms: int | None
) -> AsyncGenerator[list[Message], None]:
    selected = {} if partition is None else {"partition": partition}
    for stats in (await _topics.get(http, topic, **selected))["partition_stats"]:
        index, end = stats["index"], _end(topic, stats)
        at = await _start(http, topic, index, since_ms) if offset is None else offset
        while at < end:
            query: Query = {"partition": index, "offset": at, "max": min(RUN, end - at), "wait": "1s"}
            leased, rest = read_messages(await http.request("GET", topic_path(topic, "consume"), query))
            run = list[Message]()
            for message in [*(message for message, _ in leased), None]:
                found = message.offset if message else rest["next_offset"]
                if found > at and not rest.get("compacted"):
                    yield run
                    raise MessagesMissing(topic, index, at, found)
                if message:
                    run.append(message)
                at = found + 1 if message else found
            if not run:
                break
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
