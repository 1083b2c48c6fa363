"""Kafka's clients that come and go: each visit has a new idempotent producer, and a consumer in a new group."""

import contextlib
import itertools
import threading
import time
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from deployment import Deployment
from kafka_load import EAGER
from rig import require, wait_until

TOPIC = "visited"
# How long the broker keeps a group that is not used. With the default of a week, the groups would rightly pile up.
GROUP_EXPIRY_MS = 5000
LATEST = {"enable.auto.commit": False, "auto.offset.reset": "latest"}
KINDS: dict[str, dict[str, Any]] = {
    "classic": {**LATEST, "group.protocol": "classic"},
    "consumer": {**LATEST, "group.protocol": "consumer"},
    # A static member does not leave its group, so it ends like one that was killed.
    "static": {**LATEST, "group.instance.id": "static", "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000},
    "share": {},
}


class Visitors:
    """Makes one visit after the other, in a thread of its own."""

    def __init__(self, deployment: Deployment, pause: float) -> None:
        """A visit begins at most every `pause` seconds."""
        self.deployment, self.pause = deployment, pause
        self.visits, self.faults = 0, list[str]()
        self.is_stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def start(self) -> None:
        self.deployment.nodes[0].call("POST", "/v1/topics", {"name": TOPIC, "partitions": 2, "spread": True})
        self.thread.start()

    def run(self) -> None:
        for number, kind in enumerate(itertools.cycle(KINDS)):
            begun = time.monotonic()
            try:
                self.visit(kind, f"{kind}-{number}")
            except Exception as error:  # noqa: BLE001
                self.faults.append(f"the visit of {kind}-{number}: {error}")
            self.visits += 1
            if self.is_stopped.wait(begun + self.pause - time.monotonic()):
                return

    def visit(self, kind: str, group: str) -> None:
        """The group begins at the end of the topic. So the producer writes until the consumer has a record."""
        settings = EAGER | self.deployment.kafka_settings()
        producer = confluent_kafka.Producer({**settings, "enable.idempotence": True})
        make = confluent_kafka.ShareConsumer if kind == "share" else confluent_kafka.Consumer
        with contextlib.closing(make({**settings, **KINDS[kind], "group.id": group})) as consumer:
            consumer.subscribe([TOPIC])
            read = list[Any]()

            def has_read() -> bool:
                producer.produce(TOPIC, group)
                producer.flush(30)
                read.extend(consumer.poll(0.5) if kind == "share" else consumer.consume(1, 0.5))
                return bool(read)

            wait_until("the consumer gets a record", has_read)
            require(not read[0].error(), f"the consumer gets no error: {read[0].error()}")
            if kind == "share":
                consumer.commit_sync(30)
            else:
                consumer.commit(asynchronous=False)

    def stop(self) -> None:
        self.is_stopped.set()

    def groups(self) -> list[str]:
        """Returns the groups that the broker still has."""
        listed = self.deployment.nodes[0].call("GET", f"/v1/topics/{TOPIC}/groups")
        return [group["name"] for group in listed["groups"] + listed.get("offset_groups", [])]

    def wait_until_forgotten(self) -> None:
        """Stops the visits, and waits until the broker has neither their groups nor series of them."""
        self.stop()
        wait_until("the last visit ends", lambda: not self.thread.is_alive())
        require(not self.faults, f"each visit works: {self.faults[:3]}")
        wait_until("the groups of the visitors have expired", lambda: not self.groups())
        for node in self.deployment.nodes:
            wait_until(f"{node.name} has no series of a group", lambda: 'group="' not in node.call("GET", "/metrics"))  # noqa: B023
