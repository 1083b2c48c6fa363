"""The few requests of Kafka with which `write.py` leaves offsets and sequences behind."""

import socket
import struct


def text(value: str) -> bytes:
    """Returns a string of the protocol."""
    return struct.pack(">h", len(value)) + value.encode()


def short_field(value: bytes) -> bytes:
    """Returns a field of a record. Its length must fit one byte."""
    return struct.pack(">b", 2 * len(value)) + value


def crc32c(data: bytes) -> int:
    """Returns the checksum of a batch."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def batch(producer: int, sequence: int, values: list[str]) -> bytes:
    """Returns a batch of an idempotent producer. Each record has its value as its key."""
    records = [bytes([0, 0, 2 * delta]) + 2 * short_field(value.encode()) + b"\0" for delta, value in enumerate(values)]
    created = 1_700_000_000_000
    checked = struct.pack(">hiqqqhii", 0, len(values) - 1, created, created, producer, 0, sequence, len(values))
    checked += b"".join(map(short_field, records))
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Connection:
    """A connection of the admin. Its requests are for partition 0, and return an error code."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.stream = socket.create_connection((host, int(port))).makefile("rwb")
        self.call(17, 1, text("PLAIN"))
        login = b"\0admin\0admin-password"
        assert self.call(36, 0, struct.pack(">i", len(login)) + login)[:2] == b"\0\0"

    def call(self, key: int, version: int, body: bytes) -> bytes:
        """Returns the body of the answer."""
        request = struct.pack(">hhi", key, version, 0) + text("release") + body
        self.stream.write(struct.pack(">i", len(request)) + request)
        self.stream.flush()
        return self.stream.read(int.from_bytes(self.stream.read(4)))[4:]

    def new_producer(self) -> int:
        """Returns the id of a new idempotent producer."""
        _, error, producer, _ = struct.unpack(">ihqh", self.call(22, 0, struct.pack(">hi", -1, 0)))
        assert not error, error
        return int(producer)

    def produce(self, topic: str, records: bytes) -> int:
        """Sends a batch."""
        body = struct.pack(">hhii", -1, -1, 10000, 1) + text(topic) + struct.pack(">iii", 1, 0, len(records)) + records
        return int.from_bytes(self.call(0, 3, body)[-22:-20])

    def commit(self, group: str, topic: str, offset: int, note: str) -> int:
        """Commits an offset, as a client that is no member."""
        body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1)
        body += text(topic) + struct.pack(">iiq", 1, 0, offset) + text(note)
        return int.from_bytes(self.call(8, 2, body)[-2:])
