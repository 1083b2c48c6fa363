"""Writes record batches, also ones that no client would write."""

import struct
import time
from collections.abc import Sequence
from typing import NamedTuple

from kafka.codec import (  # type: ignore[import-not-found]
    gzip_encode,
    lz4_encode,
    snappy_encode,
    zstd_encode,
)
from kafka.record.util import calc_crc32c  # type: ignore[import-not-found]
from kafka_messages import varint

# The bits of a batch's attributes.
GZIP, SNAPPY, LZ4, ZSTD, LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 1, 2, 3, 4, 8, 16, 32
COMPRESS = {GZIP: gzip_encode, SNAPPY: snappy_encode, LZ4: lz4_encode, ZSTD: zstd_encode}
# The default timestamp of a batch. It lies a minute before the run, so that a broker's own timestamps differ from it.
NOW = int(time.time() - 60) * 1000


class Record(NamedTuple):
    value: bytes | None = b"value"
    key: bytes | None = None
    headers: Sequence[tuple[bytes | None, bytes | None]] = ()
    # Milliseconds after the batch's timestamp.
    later: int = 0


class Sender(NamedTuple):
    producer_id: int = -1
    epoch: int = -1
    sequence: int = -1


NOBODY = Sender()


def zigzag(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


def sized(content: bytes | None) -> bytes:
    return zigzag(-1) if content is None else zigzag(len(content)) + content


def encoded(record: Record, offset: int) -> bytes:
    headers = zigzag(len(record.headers)) + b"".join(sized(name) + sized(value) for name, value in record.headers)
    return sized(b"\0" + zigzag(record.later) + zigzag(offset) + sized(record.key) + sized(record.value) + headers)


def batch(
    *records: Record, attributes: int = 0, timestamp: int = NOW, sender: Sender = NOBODY, step: int = 1, count: int | None = None, tail: bytes = b""
) -> bytes:
    """In a right batch, `step` between the offsets is 1, `count` is that of the records, and no `tail` follows them."""
    content = b"".join(encoded(record, index * step) for index, record in enumerate(records)) + tail
    count = len(records) if count is None else count
    latest = timestamp + max((record.later for record in records), default=0)
    checked: bytes = struct.pack(">hiqqqhii", attributes, count - 1, timestamp, latest, *sender, count) + COMPRESS.get(attributes & 7, bytes)(content)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, calc_crc32c(checked)) + checked
