"""The five clients behind one interface. Each keeps its default settings, unless a check needs another."""

import abc
import asyncio
import contextlib
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

import aiokafka  # type: ignore[import-not-found]
import confluent_kafka  # type: ignore[import-not-found]
from kafka.consumer import KafkaConsumer  # type: ignore[import-not-found]
from kafka.producer import KafkaProducer  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Failure, Target, require

HEADER = "written-by"


class Record(NamedTuple):
    key: str
    value: str
    # The value of the header `HEADER`.
    writer: str


class Client(abc.ABC):
    name: str
    compressions: tuple[str, ...] = ("none", "gzip", "snappy", "lz4", "zstd")

    def __init__(self, target: Target) -> None:
        self.target = target

    @abc.abstractmethod
    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        """Returns when the broker has acknowledged the records. All have the same `writer`."""

    @abc.abstractmethod
    def read(self, topic: str, group: str, count: int) -> list[Record]:
        """Joins a group, reads until it has `count` records, commits and leaves. A new group begins at the oldest record."""


def while_waiting(what: str) -> Iterator[None]:
    """Yields until the patience is over, and then fails. The caller leaves the loop when `what` has come true."""
    until = time.monotonic() + PATIENCE
    while time.monotonic() < until:
        yield
    raise Failure(f"after {PATIENCE} s it is not true that {what}")


def decoded(key: bytes | None, value: bytes, headers: Any) -> Record:
    return Record((key or b"").decode(), value.decode(), dict(headers or []).get(HEADER, b"").decode())


def librdkafka(target: Target) -> dict[str, Any]:
    login = {"security.protocol": "SASL_SSL", "sasl.mechanism": target.mechanism, "sasl.username": target.user, "sasl.password": target.password}
    return {"bootstrap.servers": target.address, **({**login, "ssl.ca.location": target.ca_file} if target.user else {})}


def pure_python(target: Target) -> dict[str, Any]:
    """Returns the settings of kafka-python and aiokafka."""
    if not target.user:
        return {"bootstrap_servers": target.address}
    login = {"security_protocol": "SASL_SSL", "sasl_mechanism": target.mechanism, "sasl_plain_username": target.user}
    tls = ssl.create_default_context(cafile=target.ca_file)
    return {"bootstrap_servers": target.address, **login, "sasl_plain_password": target.password, "ssl_context": tls}


def messages_of(polled: Any) -> list[Any]:
    """Returns the messages that confluent-kafka has polled. An error among them is a failure."""
    for message in polled:
        if message.error():
            raise Failure(f"the consumer got {message.error()}")
    return list(polled)


class Confluent(Client):
    name = "confluent-kafka"
    protocol = "classic"

    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        producer = confluent_kafka.Producer({**librdkafka(self.target), "compression.type": compression, "enable.idempotence": True})
        errors: list[str] = []
        for key, value, writer in records:
            producer.produce(topic, value, key, headers={HEADER: writer}, on_delivery=lambda error, _: errors.append(str(error or "")))
        producer.flush(PATIENCE)
        require(errors == [""] * len(records), f"each record is acknowledged: {set(errors)}")

    def consumer(self, group: str, more: dict[str, Any] | None = None) -> Any:
        settings = {"group.id": group, "group.protocol": self.protocol, "auto.offset.reset": "earliest"}
        return confluent_kafka.Consumer({**librdkafka(self.target), **settings, **(more or {})})

    def read(self, topic: str, group: str, count: int) -> list[Record]:
        records: list[Record] = []
        with contextlib.closing(self.consumer(group)) as consumer:
            consumer.subscribe([topic])
            for _ in while_waiting(f"{self.name} has read {count} records"):
                records += [decoded(one.key(), one.value(), one.headers()) for one in messages_of(consumer.consume(500, 0.1))]
                if len(records) >= count:
                    break
        return records


class Confluent848(Confluent):
    """Consumes in a group of KIP-848."""

    name = "confluent-kafka-848"
    protocol = "consumer"
    compressions = ("none",)


class KafkaPython(Client):
    name = "kafka-python"

    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        settings = {"compression_type": None if compression == "none" else compression, "linger_ms": 20}
        with contextlib.closing(KafkaProducer(**pure_python(self.target), **settings)) as producer:
            sent = [producer.send(topic, value.encode(), key.encode(), [(HEADER, writer.encode())]) for key, value, writer in records]
            for one in sent:
                one.get(PATIENCE)

    def read(self, topic: str, group: str, count: int) -> list[Record]:
        records: list[Record] = []
        consumer = KafkaConsumer(topic, **pure_python(self.target), group_id=group, auto_offset_reset="earliest")
        with contextlib.closing(consumer):
            for _ in while_waiting(f"{self.name} has read {count} records"):
                # If a poll ends during a join that new metadata has caused, kafka-python drops that assignment and never joins again.
                polled = consumer.poll(PATIENCE * 1000)
                records += [decoded(one.key, one.value, one.headers) for batch in polled.values() for one in batch]
                if len(records) >= count:
                    break
            consumer.commit()
        return records


class AioKafka(Client):
    name = "aiokafka"

    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        async def write() -> None:
            settings = {"compression_type": None if compression == "none" else compression, "enable_idempotence": True}
            async with aiokafka.AIOKafkaProducer(**pure_python(self.target), **settings) as producer:
                sent = [
                    await producer.send(topic, value.encode(), key.encode(), headers=[(HEADER, writer.encode())])
                    for key, value, writer in records
                ]
                await asyncio.gather(*sent)

        asyncio.run(asyncio.wait_for(write(), PATIENCE))

    def read(self, topic: str, group: str, count: int) -> list[Record]:
        async def read() -> list[Record]:
            consumer = aiokafka.AIOKafkaConsumer(topic, **pure_python(self.target), group_id=group, auto_offset_reset="earliest")
            async with consumer:
                return [decoded(one.key, one.value, one.headers) for one in [await consumer.getone() for _ in range(count)]]

        return asyncio.run(asyncio.wait_for(read(), PATIENCE))


def run(command: list[str], text: str) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode:
        raise Failure(f"{command[0]} has ended with status {done.returncode}: {done.stderr[-2000:]}")
    return done


class KafkaJs(Client):
    name = "kafkajs"
    compressions = ("none", "gzip")

    def call(self, **job: object) -> str:
        script = pathlib.Path(__file__).with_name("kafkajs.cjs")
        return run(["node", str(script)], json.dumps({**vars(self.target), "header": HEADER, **job})).stdout

    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        self.call(topic=topic, records=records, compression=compression)

    def read(self, topic: str, group: str, count: int) -> list[Record]:
        return [Record(*one) for one in json.loads(self.call(topic=topic, group=group, count=count))]


class Kcat(Client):
    """Debian's kcat, which has an old librdkafka."""

    name = "kcat"

    def call(self, arguments: list[str], text: str = "") -> subprocess.CompletedProcess[str]:
        settings = [f"-X{key}={value}" for key, value in librdkafka(self.target).items()]
        return run(["kcat", "-b", self.target.address, *settings, *arguments], text)

    def write(self, topic: str, records: list[Record], compression: str = "none") -> None:
        arguments = ["-P", "-t", topic, "-K", "|", "-H", f"{HEADER}={records[0].writer}", f"-Xcompression.type={compression}", "-dmsg"]
        log = self.call(arguments, "".join(f"{key}|{value}\n" for key, value, _ in records)).stderr
        # KA-03: with a wrong list of versions, it silently sends the records uncompressed.
        require(compression == "none" or f", {compression})" in log, f"kcat has used {compression}: {log[-2000:]}")

    def read(self, topic: str, group: str, count: int) -> list[Record]:
        lines = self.call(["-G", group, "-Xauto.offset.reset=earliest", "-c", str(count), "-f", r"%k|%s|%h\n", topic]).stdout
        return [Record(*line.replace(f"|{HEADER}=", "|").split("|")) for line in lines.splitlines()]


def installed() -> tuple[list[type[Client]], list[str]]:
    """Returns the clients that this machine has, and the names of the others."""
    has_kafkajs = shutil.which("node") and pathlib.Path(os.environ["NODE_PATH"], "kafkajs").exists()
    optional: dict[type[Client], object] = {KafkaJs: has_kafkajs, Kcat: shutil.which("kcat")}
    present: list[type[Client]] = [Confluent, Confluent848, KafkaPython, AioKafka]
    present += [client for client, is_there in optional.items() if is_there]
    return present, [client.name for client, is_there in optional.items() if not is_there]
