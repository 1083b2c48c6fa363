"""The few requests of Kafka with which `write.py` leaves records, offsets, sequences and transactions behind."""

import base64
import dataclasses
import hashlib
import hmac
import itertools
import socket
import struct
import time

from kafka_batch import Producer, unsigned


def text(value: str | None) -> bytes:
    """Returns a string of the protocol."""
    return b"\xff\xff" if value is None else struct.pack(">h", len(value)) + value.encode()


def one_partition(topic: str, partition: int) -> bytes:
    """Returns the start of a list that has one topic with one partition."""
    return struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, partition)


def sender(producer: Producer) -> bytes:
    """Returns the id and the epoch of a producer."""
    return struct.pack(">qh", producer.id, producer.epoch)


class Connection:
    """A connection to one node."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.stream = socket.create_connection((host, int(port))).makefile("rwb")

    def call(self, key: int, version: int, body: bytes) -> bytes:
        """Returns what follows the correlation id of the answer."""
        request = struct.pack(">hhi", key, version, 0) + text("release") + body
        self.stream.write(struct.pack(">i", len(request)) + request)
        self.stream.flush()
        answer = self.stream.read(int.from_bytes(self.stream.read(4)))
        assert answer, f"request {key} has closed the connection"
        return answer[4:]

    def authenticate(self, message: str) -> str:
        """Returns the answer to a message of SASL that must succeed."""
        answer = self.call(36, 0, struct.pack(">i", len(message)) + message.encode())
        assert answer[:2] == b"\0\0", answer
        return answer[8 + max(0, int.from_bytes(answer[2:4], signed=True)) :].decode()

    def log_in(self, user: str, password: str, by_scram: bool) -> None:
        """Logs in by SCRAM-SHA-256, or by PLAIN."""
        self.call(17, 1, text("SCRAM-SHA-256" if by_scram else "PLAIN"))
        if not by_scram:
            self.authenticate(f"\0{user}\0{password}")
            return
        first = f"n={user},r=release"
        challenge = self.authenticate(f"n,,{first}")
        nonce, salt, rounds = (part[2:] for part in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(rounds))
        key = hmac.digest(salted, b"Client Key", "sha256")
        last = f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
        proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
        self.authenticate(f"{last},p={base64.b64encode(proof).decode()}")


class Client:
    """A user's connections to all nodes. Each of its requests must succeed."""

    def __init__(self, addresses: list[str], user: str = "admin", password: str = "admin-password", by_scram: bool = False) -> None:
        self.connections = [Connection(address) for address in addresses]
        for connection in self.connections:
            connection.log_in(user, password, by_scram)

    def call(self, key: int, version: int, body: bytes, error_at: int) -> bytes:
        """Asks the nodes in turn until an answer has no error. A node may not own a shard, or still be opening it."""
        for connection in itertools.islice(itertools.cycle(self.connections), 300):
            answer = connection.call(key, version, body)
            if not (error := int.from_bytes(answer[error_at:][:2])):
                return answer
            time.sleep(0.1)
        raise AssertionError(f"request {key} gets error {error}")

    def new_producer(self, transactional_id: str | None = None, timeout_ms: int = 0) -> Producer:
        """Returns a new idempotent producer."""
        answer = self.call(22, 0, text(transactional_id) + struct.pack(">i", timeout_ms), error_at=4)
        producer, epoch = struct.unpack(">qh", answer[6:])
        return Producer(producer, epoch, transactional_id)

    def produce(self, topic: str, partition: int, records: bytes, transactional_id: str | None = None) -> int:
        """Sends a batch. Returns its offset."""
        body = text(transactional_id) + struct.pack(">hi", -1, 10000) + one_partition(topic, partition)
        return int.from_bytes(self.call(0, 3, body + struct.pack(">i", len(records)) + records, error_at=-22)[-20:-12])

    def commit(self, group: str, topic: str, offset: int, note: str) -> None:
        """Commits an offset of partition 0, as a client that is no member."""
        body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
        self.call(8, 2, body + one_partition(topic, 0) + struct.pack(">q", offset) + text(note), error_at=-2)

    def add_partition(self, producer: Producer, topic: str, partition: int) -> None:
        """Adds a partition to the producer's transaction."""
        self.call(24, 0, text(producer.transactional_id) + sender(producer) + one_partition(topic, partition), error_at=-2)

    def commit_in_transaction(self, producer: Producer, group: str, topic: str, offset: int, note: str) -> None:
        """Like `commit`, but the offset counts only once the producer's transaction is committed."""
        self.call(25, 0, text(producer.transactional_id) + sender(producer) + text(group), error_at=4)
        body = text(producer.transactional_id) + text(group) + sender(producer)
        self.call(28, 0, body + one_partition(topic, 0) + struct.pack(">q", offset) + text(note), error_at=-2)

    def end_transaction(self, producer: Producer, commits: bool, raises_epoch: bool) -> Producer:
        """Returns the producer of the next transaction. With `raises_epoch`, the request is that of `transaction.version` 2."""
        rest = sender(producer) + bytes([commits])
        if not raises_epoch:
            self.call(26, 1, text(producer.transactional_id) + rest, error_at=4)
            return producer
        name = (producer.transactional_id or "").encode()
        # In this version, the headers and the bodies end with an empty list of tags.
        answer = self.call(26, 5, b"\0" + unsigned(len(name) + 1) + name + rest + b"\0", error_at=5)
        return dataclasses.replace(producer, epoch=int.from_bytes(answer[15:17]))
