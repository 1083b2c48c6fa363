"""Steps that many tests take."""

import time
from collections.abc import Callable, Iterable

import narad

Connect = Callable[..., narad.Client]


def fill(client: narad.Client, topic: str, payloads: Iterable[object]) -> None:
    producer = client.producer(topic)
    for payload in payloads:
        producer.send(payload)
    producer.close()


def stored(client: narad.Client, topic: str) -> list[object]:
    return [message.json() for message in client.replay(topic)]


def is_settled(client: narad.Client, topic: str) -> bool:
    return all(partition["lag_messages"] == 0 for partition in client.topic(topic)["partition_stats"])


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline, "the condition does not come true"
        time.sleep(0.01)
