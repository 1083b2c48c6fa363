"""A real broker for all tests, which NARAD names. Each test has a topic of its own, and runs once for each form of the client."""

import contextlib
import os
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import brokers
import pytest
from forms import as_blocking
from relay import Relay

import narad


@pytest.fixture(scope="session")
def program() -> str:
    return os.path.abspath(os.environ["NARAD"])


@pytest.fixture(scope="session")
def broker(program: str) -> Iterator[brokers.Broker]:
    with brokers.running(program) as broker:
        yield broker


@pytest.fixture
def url(broker: brokers.Broker) -> str:
    return f"http://127.0.0.1:{broker.port}"


@pytest.fixture
def relay(broker: brokers.Broker) -> Iterator[Relay]:
    relay = Relay(broker.port)
    yield relay
    relay.end()


@pytest.fixture(params=["blocking", "async"])
def form(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def connect(form: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., narad.Client]]:
    """Makes clients of one form, and closes them after the test."""
    # Each stop of a worker waits for its last consume.
    monkeypatch.setattr("narad._work.POLL", 0.05)
    with contextlib.ExitStack() as clients:

        def connect(url: str, **options: Any) -> narad.Client:
            client = narad.Client(url, **options) if form == "blocking" else as_blocking(narad.AsyncClient(url, **options))
            clients.callback(client.close)
            return client

        yield connect


@pytest.fixture
def client(connect: Callable[..., narad.Client], url: str) -> narad.Client:
    return connect(url)


@pytest.fixture
def relayed(relay: Relay, connect: Callable[..., narad.Client]) -> narad.Client:
    """A client whose requests go through `relay`."""
    return connect(relay.url)


@pytest.fixture
def name() -> str:
    """The name of no topic."""
    return f"t{uuid.uuid4().hex[:12]}"


@pytest.fixture
def topic(url: str, name: str) -> str:
    """A new topic with one partition."""
    with narad.Client(url) as client:
        client.create_topic(name, partitions=1)
    return name
