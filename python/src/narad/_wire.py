"""Reads the answers of the broker. It never changes a byte of a payload."""

import base64
import datetime
import json
import re
import struct
from typing import Any

from . import _binary
from ._errors import NaradError
from ._message import Message

_decode = json.JSONDecoder().raw_decode
_LIST = re.compile(r'"messages"\s*:\s*\[')
_NEXT = re.compile(r"[\s,]*")
_TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[\[\]{}]')
_PAYLOAD = ',"payload":'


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


def check_accepted(body: bytes, messages: int) -> None:
    """Raises an error unless the answer to a batch says that all its `messages` were accepted."""
    if read_object(body, "accepted")["accepted"] != messages:
        raise not_a_broker(body)


def read_results(body: bytes, handles: int) -> list[dict[str, Any]]:
    """Returns the outcome for each of the `handles` of an ack."""
    results = read_object(body, "results")["results"]
    if not isinstance(results, list) or len(results) != handles or not all(isinstance(one, dict) and "status" in one for one in results):
        raise not_a_broker(body)
    return results


def not_a_broker(body: bytes) -> NaradError:
    return NaradError(f"this is not an answer of a Narad broker: {body[:200]!r}")


def read_messages(topic: str, body: bytes, *others: str) -> tuple[list[tuple[Message, str]], dict[str, Any]]:
    """Returns the messages of an answer, each with its receipt handle, and the other fields of the answer, such as `others`.

    `json.loads` would lose the text of a JSON payload, and would fail for the whole answer if one is too deep for it.
    """
    try:
        if body.startswith(_binary.LIST):
            return _binary.read_list(topic, body)
        text = body.decode()
        if not (opening := _LIST.search(text)):
            raise not_a_broker(body)
        messages, at = list[tuple[Message, str]](), _skip(text, opening.end())
        while text[at] != "]":
            fields, start = _head(text, at)
            end = _end_of_payload(text, start)
            messages.append((_message(fields, text[start:end]), fields.get("receipt_handle", "")))
            at = _skip(text, end + 1)
        return messages, read_object((text[: opening.end()] + text[at:]).encode(), *others)
    except (ValueError, LookupError, struct.error) as error:
        raise not_a_broker(body) from error


def _skip(text: str, at: int) -> int:
    """Returns the first place from `at` on that is neither white space nor a comma."""
    return found.end() if (found := _NEXT.match(text, at)) else at


def _head(text: str, start: int) -> tuple[dict[str, Any], int]:
    """Returns the fields before the payload, which the broker writes last, and where the payload begins."""
    at = start
    while True:
        at = text.index(_PAYLOAD, at + 1)
        try:
            return _decode(text[start:at] + "}")[0], at + len(_PAYLOAD)
        except ValueError:
            continue  # A header has the name `payload`.


def _end_of_payload(text: str, start: int) -> int:
    """Returns the place of the brace that closes the message."""
    try:
        end = _decode(text, start)[1]
        if text[end] == "}":
            return end
    except (ValueError, RecursionError):
        pass
    # The payload has white space around it, or a depth or a number that Python refuses.
    depth = 0
    for token in _TOKEN.finditer(text, start):
        depth += (token[0] in ("{", "[")) - (token[0] in ("}", "]"))
        if depth < 0:
            return token.start()
    raise ValueError("a message has no end")


def _message(fields: dict[str, Any], written: str) -> Message:
    match fields["payload_type"]:
        case "json":
            payload = written.encode()
        case "text":
            payload = _decode(written)[0].encode()
        case "null":
            payload = b""
        case _:
            payload = base64.b64decode(_decode(written)[0])
    if (key := fields.get("key")) is not None:
        key = base64.b64decode(key) if "key_encoding" in fields else key.encode()
    return Message(
        payload=payload,
        key=key,
        headers={name: _header(value) for name, value in fields["headers"].items()} if "headers" in fields else {},
        topic=fields["topic"],
        partition=fields["partition"],
        offset=fields["offset"],
        timestamp=fields["timestamp"],
        deliveries=fields.get("deliveries", 0),
        is_tombstone=fields["payload_type"] == "null",
    )


def _header(value: object) -> object:
    if isinstance(value, list):
        return [_header(each) for each in value]
    return base64.b64decode(value["base64"]) if isinstance(value, dict) else value
