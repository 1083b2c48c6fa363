"""Encodes the record batches of Kafka's producers."""

import gzip
import struct
from collections.abc import Callable
from compression import zstd
from dataclasses import dataclass

# The timestamp of each record.
CREATED_MS = 1_700_000_000_000


@dataclass(frozen=True)
class Producer:
    """A producer. The default one has no sequences."""

    id: int = -1
    epoch: int = -1
    transactional_id: str | None = None


def unsigned(number: int) -> bytes:
    """Returns a number as LEB128."""
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + unsigned(number >> 7)


def field(value: bytes) -> bytes:
    """Returns a field of a record, behind its length."""
    return unsigned(2 * len(value)) + value


def crc32c(data: bytes) -> int:
    """Returns the checksum of a batch."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def snappy(data: bytes) -> bytes:
    """Returns a block of snappy with one literal, of at most 64 KiB."""
    return unsigned(len(data)) + struct.pack("<BH", 61 << 2, len(data) - 1) + data


def lz4(data: bytes) -> bytes:
    """Returns a frame of LZ4 with one stored block, of at most 64 KiB."""
    return bytes.fromhex("04224d18 604082") + struct.pack("<I", 1 << 31 | len(data)) + data + bytes(4)


# In the order of Kafka's numbers.
CODECS: dict[str, Callable[[bytes], bytes]] = {"none": bytes, "gzip": gzip.compress, "snappy": snappy, "lz4": lz4, "zstd": zstd.compress}


def batch(producer: Producer, sequence: int, values: list[str], codec: str = "none") -> bytes:
    """Returns a batch. Each record has its value as its key, and the header `origin: release`."""
    headers = b"\x02" + field(b"origin") + field(b"release")
    records = [b"\0\0" + unsigned(2 * delta) + 2 * field(value.encode()) + headers for delta, value in enumerate(values)]
    attributes = list(CODECS).index(codec) | (0x10 if producer.transactional_id else 0)
    checked = struct.pack(">hiqq", attributes, len(values) - 1, CREATED_MS, CREATED_MS)
    checked += struct.pack(">qhii", producer.id, producer.epoch, sequence, len(values))
    checked += CODECS[codec](b"".join(map(field, records)))
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
