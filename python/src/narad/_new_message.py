"""Checks the arguments of `send`, and makes a message of a batch from them."""

import datetime
import json
from collections.abc import Mapping

from ._binary import Header, write_content, write_plain
from ._errors import check_range
from ._wire import unix_ms

LONGEST_DELAY = 365 * 24 * 3600
_BUFFERS = (bytes, bytearray, memoryview)
_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def write_message(
    payload: object,
    key: str | bytes | None,
    headers: Mapping[str, str | bytes] | None,
    delay: float | None,
    deliver_at: datetime.datetime | None,
    partition: int | None,
    tombstone: bool,
) -> bytes:
    """Returns one message of a batch."""
    content: bytes | None
    if tombstone:
        if payload is not None or not key:
            raise ValueError("a tombstone needs a key, and None as its payload")
        content = None
    elif type(payload) is bytes:
        content = payload
    elif isinstance(payload, str):
        content = payload.encode()
    elif isinstance(payload, _BUFFERS):
        content = bytes(payload)
    elif payload is None:
        raise TypeError("payload is None: pass tombstone=True to delete a key, or b'null' for the JSON value")
    else:
        content = _encode(payload).encode()
    if key is not None:
        key = _bytes("key", key)
    if content and not headers and delay is None and deliver_at is None and partition is None:
        return write_plain(key, content)
    after_ms = at_ms = None
    if delay is not None:
        check_range("delay", delay, 0, LONGEST_DELAY)
        after_ms = round(delay * 1000)
    if deliver_at is not None:
        if delay is not None:
            raise ValueError("pass either delay or deliver_at")
        at_ms = max(unix_ms("deliver_at", deliver_at), 0)
    if partition is not None and not (isinstance(partition, int) and 0 <= partition < 1 << 32):
        raise ValueError(f"partition must be a whole number from 0 on, not {partition!r}")
    return write_content(key, _headers(headers) if headers else [], partition, after_ms, at_ms, content)


def _bytes(what: str, value: object) -> bytes | None:
    if isinstance(value, str):
        return value.encode()
    if value is None or isinstance(value, bytes):
        return value
    raise TypeError(f"{what} must be str or bytes, not {type(value).__name__}")


def _headers(headers: Mapping[str, object]) -> list[Header]:
    """Also takes the lists and `None` that the headers of a received message can have."""
    if not all(isinstance(name, str) for name in headers):
        raise TypeError("the name of a header must be str")
    return [
        (name, _bytes(f"the header {name}", value))
        for name, values in headers.items()
        for value in (values if isinstance(values, list) else [values])
    ]
