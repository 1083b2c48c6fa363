"""A web application and a Celery task for test_servers.py. Both use clients that were made, and used, when the module was loaded."""

import os
import pathlib
from collections.abc import Callable

import celery  # type: ignore[import-untyped]

import narad
import narad._batcher

# Each message needs a request, so that the buffer outlasts a server that does not wait for it.
narad._batcher.BATCH_MESSAGES = 1
TOPIC = os.environ["TOPIC"]
direct = narad.Client(os.environ["DIRECT_URL"]).producer(TOPIC)
held = narad.Client(os.environ["HELD_URL"]).producer(TOPIC)
direct.send('"loaded"').result()


def work() -> None:
    for number in range(10):
        held.send(number)
    direct.send('"confirmed"').result()


def web(_: object, start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    work()
    start_response("200 OK", [])
    return [b"{}"]


pathlib.Path("queue").mkdir(exist_ok=True)
folders = {"data_folder_in": "queue", "data_folder_out": "queue", "control_folder": "control", "polling_interval": 0.05}
tasks = celery.Celery(broker="filesystem://", broker_transport_options=folders)
tasks.task(name="work")(work).delay()
