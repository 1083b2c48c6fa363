"""Steps that many tests take."""

import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable

from relay import Answer, Relay, Request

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


def hold_answers(relay: Relay, then_each_takes: float = 0) -> threading.Event:
    """No request reaches the broker until the event is set."""

    def answer(request: Request) -> Answer | None:
        if not go_on.wait(60):
            return None
        time.sleep(then_each_takes)
        return relay.forward(request)

    go_on = threading.Event()
    relay.answer = answer
    return go_on


def run_program(program: str, *arguments: str) -> tuple[str, str]:
    """Returns the output and the errors of a program, which must succeed."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout, done.stderr


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline, "the condition does not come true"
        time.sleep(0.01)
