"""Reads the answers of the broker. It never changes a byte of a payload."""

import datetime
import functools
import itertools
import json
import struct
from typing import Any

from . import _binary
from ._errors import NaradError
from ._message import Message, Stored

# A partition and an offset.
Place = tuple[int, int]


def milliseconds(seconds: float) -> str:
    """Returns a duration for a query."""
    return f"{round(seconds * 1000)}ms"


def unix_ms(name: str, time: datetime.datetime) -> int:
    """Converts the argument called `name`."""
    if not isinstance(time, datetime.datetime):
        raise TypeError(f"{name} must be a datetime, not {type(time).__name__}")
    if time.utcoffset() is None:
        raise ValueError(f"{name} needs a time zone, such as datetime.UTC")
    return int(time.timestamp() * 1000)


def read_object(body: bytes, *fields: str) -> dict[str, Any]:
    """Reads an answer, which must have the `fields` that the broker always gives it."""
    try:
        answer = json.loads(body)
    except ValueError:
        answer = None
    if not isinstance(answer, dict) or not all(field in answer for field in fields):
        raise not_a_broker(body)
    return answer


class Places:
    """The answer to a batch. With keys it has an entry for almost each message, so they are read only when a sender asks for one."""

    def __init__(self, body: bytes, messages: int) -> None:
        """Raises an error unless the answer says that all `messages` were accepted."""
        self._body = body
        self._messages = messages
        # An answer that does not begin and end exactly as the broker's may be foreign, so all of it is checked at once.
        if not (body.startswith(b'{"accepted":%d,"stored":[{"partition":' % messages) and body.endswith(b"}]}")):
            self._all = read_places(body, messages)

    @functools.cached_property
    def _all(self) -> list[Place] | NaradError:
        try:
            return read_places(self._body, self._messages)
        except NaradError as error:
            return error

    def failure(self) -> NaradError | None:
        """Returns the error of all messages, if the entries do not fit the batch."""
        return self._all if isinstance(self._all, NaradError) else None

    def of(self, index: int) -> Stored:
        """Returns where the batch's message `index` is, or raises `failure()`."""
        places = self._all
        if isinstance(places, NaradError):
            raise places
        return Stored._make(places[index])


def read_places(body: bytes, messages: int) -> list[Place]:
    """Returns where each message of a batch is. Raises an error unless the answer says that all `messages` were accepted."""
    answer = read_object(body, "accepted")
    if answer["accepted"] != messages:
        raise not_a_broker(body)
    if "stored" not in answer:
        return [(-1, -1)] * messages
    places = list[Place]()
    try:
        for run in answer["stored"]:
            if run["count"] == 1:
                places.append((run["partition"], run["offset"]))
            else:
                places += zip(itertools.repeat(run["partition"]), range(run["offset"], run["offset"] + min(run["count"], messages)))
    except (LookupError, TypeError) as error:
        raise not_a_broker(body) from error
    if len(places) != messages:
        raise not_a_broker(body)
    return places


def read_results(body: bytes, handles: int) -> list[dict[str, Any]]:
    """Returns the outcome for each of the `handles` of an ack."""
    results = read_object(body, "results")["results"]
    if not isinstance(results, list) or len(results) != handles or not all(isinstance(one, dict) and "status" in one for one in results):
        raise not_a_broker(body)
    return results


def not_a_broker(body: bytes) -> NaradError:
    return NaradError(f"this is not an answer of a Narad broker: {body[:200]!r}")


def read_messages(topic: str, body: bytes) -> tuple[list[tuple[Message, str]], dict[str, Any]]:
    """Returns the messages of an answer, each with its receipt handle, and the fields `next_offset` and `compacted`."""
    if not body.startswith(_binary.LIST):
        raise not_a_broker(body)
    try:
        return _binary.read_list(topic, body)
    except (ValueError, LookupError, struct.error) as error:
        raise not_a_broker(body) from error
