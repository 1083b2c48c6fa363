"""A producer reads the places in an answer only for a sender that asks for one."""

import asyncio
import concurrent.futures

import pytest
from helpers import hold_answers
from relay import Answer, Relay

import narad
from narad import _wire

KEYS = [f"key {number}" for number in range(300)]
# Each begins and ends like the broker's answer for one message.
MISFITS = [
    b'{"accepted":1,"stored":[{"partition":0,"offset":0,"count":0}]}',
    b'{"accepted":1,"stored":[{"partition":0,"count":1}]}',
    b'{"accepted":1,"stored":[{"partition":}]}',
]


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Has the number of messages of each answer whose places were read."""

    def counted(body: bytes, messages: int) -> list[_wire.Place]:
        reads.append(messages)
        return read_places(body, messages)

    reads = list[int]()
    read_places = _wire.read_places
    monkeypatch.setattr(_wire, "read_places", counted)
    return reads


def places_of_keys(url: str, topic: str) -> list[tuple[int, int]]:
    with narad.Client(url) as client:
        places = {message.key: (message.partition, message.offset) for message in client.replay(topic)}
    return [places[key.encode()] for key in KEYS]


def test_a_blocking_producer_reads_places_once_and_only_on_demand(relay: Relay, url: str, name: str, reads: list[int]) -> None:
    with narad.Client(relay.url) as client:
        client.create_topic(name, partitions=6)
        go_on = hold_answers(relay)
        producer = client.producer(name)
        futures = [producer.send(1, key=key) for key in KEYS]
        go_on.set()

    assert all(future.done() for future in futures)
    assert reads == []
    assert [future.result() for future in futures] == places_of_keys(url, name)
    assert sum(reads) == len(KEYS)


def test_an_async_producer_reads_places_once_and_only_on_demand(url: str, name: str, reads: list[int]) -> None:
    async def produce() -> list[narad.Stored]:
        async with narad.AsyncClient(url) as client:
            await client.create_topic(name, partitions=6)
            producer = client.producer(name)
            futures = [await producer.send(1, key=key) for key in KEYS]
        assert all(future.done() for future in futures)
        assert reads == []
        return [await future for future in futures]

    assert asyncio.run(produce()) == places_of_keys(url, name)
    assert sum(reads) == len(KEYS)


def test_each_way_to_wait_for_an_async_future_gives_its_place(url: str, topic: str) -> None:
    async def produce() -> list[narad.Stored]:
        async with narad.AsyncClient(url) as client:
            send = client.producer(topic).send
            places = [await (await send(1)), await asyncio.shield(await send(1)), await asyncio.wait_for(await send(1), 60)]
            places += await asyncio.gather(await send(1), await send(1))
            places += [await future for future in asyncio.as_completed([await send(1)])]
            done, _ = await asyncio.wait([await send(1)])
            return places + [future.result() for future in done]

    assert [place.offset for place in asyncio.run(produce())] == list(range(7))


@pytest.mark.parametrize("body", MISFITS)
def test_places_that_do_not_fit_fail_a_sender_that_asks(relay: Relay, relayed: narad.Client, body: bytes) -> None:
    relay.answer = lambda _: Answer(202, body)

    future = relayed.producer("any").send(1)

    assert concurrent.futures.wait([future], 60).done
    assert isinstance(future.exception(), narad.NaradError)
    with pytest.raises(narad.NaradError, match="not an answer of a Narad broker"):
        future.result()


@pytest.mark.parametrize(
    ("body", "place"),
    [(b'{"accepted":1}', (-1, -1)), (b'{"stored": [{"count": 1, "offset": 7, "partition": 2}], "accepted": 1}', (2, 7))],
)
def test_an_answer_in_another_layout_has_its_places(relay: Relay, relayed: narad.Client, body: bytes, place: tuple[int, int]) -> None:
    relay.answer = lambda _: Answer(202, body)

    assert relayed.producer("any").send(1).result() == place
