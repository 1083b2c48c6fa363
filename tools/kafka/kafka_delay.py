"""Measures the time from a produce to a consumer that waits. Bare sockets send the requests, so the clients cost the same."""

import socket
import statistics
import struct
import time
from collections.abc import Callable

from kafka.record.default_records import DefaultRecordBatchBuilder  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Broker, require
from kafka_speed_jobs import VALUE

PRODUCE, FETCH = 0, 1


def median_delay(port: int, produce: bytes, read_from: Callable[[int], bytes]) -> float:
    """Returns seconds. Each answer is small enough to arrive in one piece."""
    delays = []
    address = ("127.0.0.1", port)
    with socket.create_connection(address, PATIENCE) as producer, socket.create_connection(address, PATIENCE) as consumer:
        for offset in range(500):
            consumer.sendall(read_from(offset))
            time.sleep(0.005)
            begun = time.perf_counter()
            producer.sendall(produce)
            answer = consumer.recv(4096)
            delays.append(time.perf_counter() - begun)
            require(answer.count(VALUE) == 1, f"the consumer gets the record: {answer!r}")
            producer.recv(4096)
    return statistics.median(delays)


def sized(form: str, content: bytes) -> bytes:
    return struct.pack(form, len(content)) + content


def kafka_delay(broker: Broker, topic: str) -> float:
    def request(key: int, version: int, fields: bytes, of_partition: bytes) -> bytes:
        """A request for the partition 0, without a client id."""
        topics = struct.pack(">i", 1) + sized(">h", topic.encode()) + struct.pack(">ii", 1, 0) + of_partition
        return sized(">i", struct.pack(">hhih", key, version, 0, -1) + fields + topics)

    def fetch(offset: int) -> bytes:
        # No replica, a wait of 5 s for one byte, the most bytes, and uncommitted reads.
        return request(FETCH, 4, struct.pack(">iiiib", -1, 5000, 1, 1 << 20, 0), struct.pack(">qi", offset, 1 << 20))

    batch = DefaultRecordBatchBuilder(2, 0, False, producer_id=-1, producer_epoch=-1, base_sequence=-1, batch_size=1 << 20)
    batch.append(0, timestamp=None, key=None, value=VALUE, headers=[])
    # No transaction, acks of all, and a timeout of 5 s.
    produce = request(PRODUCE, 3, struct.pack(">hhi", -1, -1, 5000), sized(">i", bytes(batch.build())))
    return median_delay(broker.kafka_port, produce, fetch)


def v1_delay(broker: Broker, topic: str) -> float:
    def request(method: str, route: str, body: bytes = b"") -> bytes:
        return f"{method} /v1/topics/{topic}/{route} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body

    produce = request("POST", "produce?partition=0", VALUE)
    return median_delay(broker.port, produce, lambda offset: request("GET", f"consume?partition=0&offset={offset}&max=1&wait=5s"))
