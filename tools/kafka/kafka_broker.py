"""Starts a broker that speaks Kafka's protocol, SQS and `/v1` on loopback."""

import contextlib
import dataclasses
import pathlib
import socket
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

sys.path += [str(pathlib.Path(__file__).resolve().parent.parent / folder) for folder in ("cluster", "sqs")]

import brokers
import rig

Failure = rig.Failure
Process = rig.Process
free_port = rig.free_port
require = rig.require
wait_until = rig.wait_until
request = brokers.request
sqs_call = brokers.sqs_call
PASSWORD = brokers.PASSWORD
# How long a check waits for something that must happen, in seconds.
PATIENCE = 60


@dataclasses.dataclass(frozen=True)
class Target:
    """What a client needs to connect. With a `user`, it logs in by SASL over TLS."""

    address: str
    user: str = ""
    password: str = ""
    ca_file: str = ""
    mechanism: str = "PLAIN"


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Broker(brokers.Broker):
    """With `security`, it needs a login, and speaks Kafka's protocol over TLS."""

    def __init__(self, root: pathlib.Path, narad: str, *, security: bool) -> None:
        super().__init__(root, narad, security=security)
        self.kafka_port = rig.free_port()
        self.target = Target(f"127.0.0.1:{self.kafka_port}")
        self.command += ["--kafka-addr", self.target.address]
        if security:
            cert, key = brokers.certificate(root)
            self.env |= {"NARAD_KAFKA_TLS_CERT_FILE": str(cert), "NARAD_KAFKA_TLS_KEY_FILE": str(key)}
            self.target = Target(self.target.address, "admin", PASSWORD, str(cert))

    def begin(self) -> None:
        """Starts the broker, and waits until it is ready."""
        self.start()
        self.wait_until_ready()
        wait_until("the broker listens for Kafka's clients", lambda: listens(self.kafka_port))

    def v1(self, method: str, path: str, body: object = None) -> Any:
        return brokers.request(self.port, method, f"/v1/{path}", body)

    def create(self, name: str, **settings: object) -> str:
        """Creates a topic, and returns its name."""
        self.v1("POST", "topics", {"name": name, **settings})
        return name


@contextlib.contextmanager
def running(narad: str, *, security: bool = False, env: dict[str, str] | None = None) -> Iterator[Broker]:
    """Gives a broker that is ready. In the end it kills the broker and removes its files. A panic in its log is a failure."""
    with tempfile.TemporaryDirectory(prefix="narad-kafka-") as root:
        broker = Broker(pathlib.Path(root), narad, security=security)
        broker.env |= env or {}
        try:
            broker.begin()
            yield broker
        finally:
            broker.end()
            brokers.refuse_panics(broker)
