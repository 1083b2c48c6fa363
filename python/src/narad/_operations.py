"""Changes the messages of a topic, or the position of a group, with requests of their own: append, seek, purge and redrive."""

import datetime
from collections.abc import Sequence
from typing import Any

from . import _topics, _trace
from ._binary import write_batch
from ._errors import Unavailable
from ._http import Http, json_body, log, topic_path
from ._message import Message
from ._new_message import write_message
from ._wire import read_object, unix_ms
from ._work import Start


async def append(http: Http, topic: str, messages: Sequence[object], partition: int, expected_offset: int) -> int:
    if not isinstance(messages, list | tuple):
        raise TypeError(f"messages must be a list, not {type(messages).__name__}")
    # On the wire, -1 means that any offset will do.
    if not (isinstance(expected_offset, int) and 0 <= expected_offset < 1 << 63):
        raise ValueError(f"expected_offset must be a whole number from 0 on, not {expected_offset!r}")
    body = write_batch([_write(message, partition) for message in messages], expected_offset)
    return int(read_object(await http.request("POST", topic_path(topic, "produce/batch"), None, body), "next_offset")["next_offset"])


def _write(message: object, partition: int) -> bytes:
    if not isinstance(message, Message):
        return write_message(message, None, _trace.with_current(None), None, None, partition, False)
    payload = None if message.is_tombstone else message.payload
    return write_message(payload, message.key, _trace.with_current(message.headers), None, None, partition, message.is_tombstone)


async def seek(http: Http, topic: str, to: Start | int, group: str | None, partition: int | None, dry_run: bool) -> dict[str, Any]:
    fields = {"group": group, "partition": partition, "dry_run": dry_run}
    target = {"offset" if isinstance(to, int) else "to": unix_ms("to", to) if isinstance(to, datetime.datetime) else to}
    body = json_body({name: value for name, value in {**fields, **target}.items() if value is not None})
    return read_object(await http.request("POST", topic_path(topic, "seek"), None, body), "partitions", "skipped_messages")


async def purge(http: Http, topic: str, dry_run: bool) -> int:
    answer = await http.request("POST", topic_path(topic, "purge"), None, json_body({"dry_run": dry_run}))
    return int(read_object(answer, "deleted_messages")["deleted_messages"])


async def redrive(http: Http, topic: str, to: str | None, group: str | None, reason: str | None) -> int:
    """Moves only the dead letters that are there now, so that it ends although messages die again."""
    partitions = (await _topics.get(http, topic))["partition_stats"]
    if away := [stats["index"] for stats in partitions if "high_watermark" not in stats]:
        raise Unavailable(f"{topic}/{away[0]} is unavailable")
    request = {"before": [stats["high_watermark"] for stats in partitions], "to": to, "group": group, "reason": reason}
    total = 0
    stayed: set[str] = set()
    while True:
        step = read_object(await http.request("POST", topic_path(topic, "redrive"), None, json_body(request)), "moved")
        stayed.update(step.get("stayed", []))
        if not step["moved"]:
            break
        total += step["moved"]
        request["from"] = step.get("next")
    for cause in sorted(stayed):
        log.warning("messages stay in %s: %s", topic, cause)
    return total
