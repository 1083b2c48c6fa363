"""A message is the same in the binary form and in JSON, which an older broker needs."""

import dataclasses
import datetime

import pytest
from helpers import stored
from relay import Answer, Relay, Request

import narad


def as_old_broker(relay: Relay, request: Request) -> Answer | None:
    """Answers as a broker of 6e924cd7 does."""
    if request.body.startswith(b"NRB1"):
        return Answer(400, b'{"error":"body: a JSON object is expected"}')
    return relay.forward(dataclasses.replace(request, headers=request.headers | {"accept": "*/*"}))


def test_an_old_broker_gets_json_after_one_refusal(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=1, compaction="tombstones")
    relay.answer = lambda request: as_old_broker(relay, request)
    later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
    headers = narad.Message(payload=b"", headers={"z": ["é", b"\xff", None], "a": ',"payload":', "payload": ""}).headers
    # Python's own parser refuses the last two.
    payloads = [bytes(range(256)), b"text\n", b' { "}": "\\"]" }\n', b"[" * 100_000 + b"]" * 100_000, b"9" * 5000]

    for sender in (client, relayed):
        producer = sender.producer(name)
        for payload in payloads:
            producer.send(payload, key=b"\xfe", headers=headers, partition=0, deliver_at=later)
        producer.send(None, key="gone", tombstone=True).result()
        producer.send("delayed", key="k", delay=60).result()

    messages = list(client.replay(name))
    assert messages == list(relayed.replay(name))
    contents = [(message.key, message.payload, message.headers, message.is_tombstone) for message in messages]
    assert contents[:6] == contents[7:13]
    assert [message.payload for message in messages[:5]] == payloads
    assert messages[0].headers == headers | {"narad-deliver-at": str(int(later.timestamp() * 1000))}
    assert [list(messages[at].headers) for at in (6, 13)] == [["narad-deliver-at"]] * 2
    assert sum(request.body.startswith(b"NRB1") for request in relay.requests) == 1


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_repeat_that_meets_an_old_node_stores_nothing_twice(
    relay: Relay, relayed: narad.Client, client: narad.Client, topic: str, is_stored: bool
) -> None:
    def lose(request: Request) -> None:
        relay.answer = lambda request: as_old_broker(relay, request)
        if is_stored:
            relay.forward(request)

    relay.answer = lose
    producer = relayed.producer(topic)

    producer.send(1)

    if is_stored:
        with pytest.raises(narad.OutcomeUnknown):
            producer.flush()
    producer.flush()
    assert stored(client, topic) == [1]


@pytest.mark.parametrize("payload", [b"NaN", b"[-Infinity]", b"null", b'"\\ud800"', b'{"a": [1e999]}', b"\xef\xbb\xbf1", b" 1"])
def test_an_old_broker_stores_the_same_payload(relay: Relay, relayed: narad.Client, topic: str, payload: bytes) -> None:
    relay.answer = lambda request: as_old_broker(relay, request)

    relayed.producer(topic).send(payload).result()

    assert [message.payload for message in relayed.replay(topic)] == [payload]


def test_json_does_not_grow_for_an_old_broker(relay: Relay, relayed: narad.Client, topic: str) -> None:
    relay.answer = lambda request: as_old_broker(relay, request)

    relayed.producer(topic).send(["x" * 800_000]).result()

    assert max(len(request.body) for request in relay.requests) < 801_000
