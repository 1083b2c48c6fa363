"""The brokers of our own tests. `NARAD` names the program. Tests share a broker, and each makes its own queues."""

import os
from collections.abc import Iterator
from typing import Any

import pytest
from brokers import Broker, Key, running
from clients import client


@pytest.fixture(scope="session")
def dev() -> Iterator[Broker]:
    with running(os.environ["NARAD"]) as broker:
        yield broker


@pytest.fixture(scope="session")
def secure() -> Iterator[Broker]:
    with running(os.environ["NARAD"], security=True) as broker:
        yield broker


@pytest.fixture(scope="session")
def tls() -> Iterator[Broker]:
    with running(os.environ["NARAD"], security=True, tls=True) as broker:
        yield broker


@pytest.fixture(scope="session", params=["dev", "tls"])
def broker(request: pytest.FixtureRequest) -> Broker:
    """Runs a test twice: under `--dev`, and with signatures over TLS."""
    chosen: Broker = request.getfixturevalue(request.param)
    return chosen


@pytest.fixture(scope="session")
def key(broker: Broker) -> Key:
    return broker.key("admin") if broker.ca_file else Key()


@pytest.fixture(scope="session")
def sqs(broker: Broker, key: Key) -> Any:
    return client(broker, key)
