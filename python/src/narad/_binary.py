"""The binary form of batches and lists."""

import struct
from typing import Any

from ._message import Message

MEDIA_TYPE = "application/vnd.narad.batch"
# How a produce begins, and how the answer to a consume begins.
BATCH, LIST = b"NRB1", b"NRM1"
Header = tuple[str, bytes | None]
_KEY, _HEADERS, _PARTITION, _AFTER, _AT = 1, 2, 4, 8, 16
_NULL = 0xFFFFFFFF
_U32, _U64 = struct.Struct(">I"), struct.Struct(">Q")
_BATCH_HEAD, _LIST_HEAD = struct.Struct(">4sIq"), struct.Struct(">4sIqB")
# The flags of a message, and the length of what follows.
_FIRST_FIELD = struct.Struct(">BI").pack
# A message of a list, up to the length of its receipt handle.
_PLACE = struct.Struct(">IQqII")


def write_content(
    key: bytes | None, headers: list[Header], partition: int | None, after_ms: int | None, at_ms: int | None, payload: bytes | None
) -> bytes:
    """Returns one message of a batch. A tombstone has no payload."""
    flags, fields = 0, b""
    if key:
        flags, fields = _KEY, _sized(key)
    if headers:
        flags |= _HEADERS
        fields += _U32.pack(len(headers)) + b"".join([_sized(name.encode()) + _sized(value) for name, value in headers])
    if partition is not None:
        flags, fields = flags | _PARTITION, fields + _U32.pack(partition)
    if after_ms is not None:
        flags, fields = flags | _AFTER, fields + _U64.pack(after_ms)
    if at_ms is not None:
        flags, fields = flags | _AT, fields + _U64.pack(at_ms)
    return b"%c%b%b" % (flags, fields, _sized(payload))


def write_plain(key: bytes | None, payload: bytes) -> bytes:
    """Like `write_content`, for the most common message."""
    if key:
        return b"".join((_FIRST_FIELD(_KEY, len(key)), key, _U32.pack(len(payload)), payload))
    return _FIRST_FIELD(0, len(payload)) + payload


def _sized(data: bytes | None) -> bytes:
    return _U32.pack(_NULL) if data is None else _U32.pack(len(data)) + data


def write_batch(contents: list[bytes], expected_offset: int = -1) -> bytes:
    return b"".join([_BATCH_HEAD.pack(BATCH, len(contents), expected_offset), *contents])


def read_list(topic: str, body: bytes) -> tuple[list[tuple[Message, str]], dict[str, Any]]:
    """Like `read_messages`. Raises `ValueError`, `LookupError` or `struct.error` if the list is damaged."""
    _, count, next_offset, is_compacted = _LIST_HEAD.unpack_from(body)
    messages, at = list[tuple[Message, str]](), _LIST_HEAD.size
    for _ in range(count):
        partition, offset, unix_ms, deliveries, length = _PLACE.unpack_from(body, at)
        at += _PLACE.size + length
        handle = body[at - length : at].decode()
        key, headers, at = _read_key_and_headers(body, at)
        payload, at = _read_sized(body, at)
        message = Message(
            payload=payload or b"",
            key=key,
            # The broker's JSON form sorts the names too.
            headers=dict(sorted(_grouped([(name, _text(value)) for name, value in headers]).items())) if headers else {},
            topic=topic,
            partition=partition,
            offset=offset,
            timestamp=unix_ms // 1000,
            deliveries=deliveries,
            is_tombstone=payload is None,
        )
        messages.append((message, handle))
    if at != len(body):
        raise ValueError("the list does not end with its last message")
    return messages, {"next_offset": next_offset, "compacted": bool(is_compacted)}


def _read_key_and_headers(body: bytes, at: int) -> tuple[bytes | None, list[Header], int]:
    """Reads a message from its flags on. Like `_read_sized`, it also returns the place of the next field."""
    flags, key, at = body[at], None, at + 1
    headers: list[Header] = []
    if flags & _KEY:
        key, at = _read_sized(body, at)
    if flags & _HEADERS:
        count, at = _U32.unpack_from(body, at)[0], at + 4
        for _ in range(count):
            name, at = _read_sized(body, at)
            value, at = _read_sized(body, at)
            headers.append(((name or b"").decode(), value))
    return key, headers, at


def _read_sized(body: bytes, at: int) -> tuple[bytes | None, int]:
    length, at = _U32.unpack_from(body, at)[0], at + 4
    return (None, at) if length == _NULL else (body[at : at + length], at + length)


def _text(value: bytes | None) -> str | bytes | None:
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        return value


def _grouped(headers: list[tuple[str, object]]) -> dict[str, object]:
    """Gives a name that comes several times a list of its values."""
    lists = dict[str, list[object]]()
    for name, value in headers:
        lists.setdefault(name, []).append(value)
    return {name: values[0] if len(values) == 1 else values for name, values in lists.items()}
