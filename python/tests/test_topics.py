"""Topics are created, read, changed, deleted and replayed."""

import concurrent.futures
import contextlib
import datetime
import json
import time

import brokers
import pytest
from helpers import fill, stored, until
from relay import Answer, Relay, Request

import narad


def test_the_life_of_a_topic(client: narad.Client, name: str) -> None:
    assert client.create_topic(name, partitions=2)["partitions"] == 2
    assert client.ensure_topic(name, partitions=5)["partitions"] == 2
    with pytest.raises(narad.Refused, match="409"):
        client.create_topic(name)
    with pytest.raises(narad.Refused, match="differs only in letter case"):
        client.ensure_topic(name.upper())

    assert client.change_topic(name, partitions=3)["partitions"] == 3
    with pytest.raises(narad.Refused, match="partitons"):
        client.change_topic(name, partitons=4)
    assert len(client.topic(name)["partition_stats"]) == 3
    assert name in [topic["name"] for topic in client.topics()]

    client.delete_topic(name)
    with pytest.raises(narad.Refused, match="404"):
        client.topic(name)


def test_the_list_has_all_pages(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    client.create_topic(f"{topic}-2", partitions=1)
    expected = client.topics()
    limit = f"limit={len(expected) - 1}"
    relay.answer = lambda request: relay.forward(Request("GET", request.path.replace("limit=1000", limit), {}, b""))

    assert (relayed.topics(), len(relay.requests)) == (expected, 2)


def test_a_change_whose_answer_is_lost(relay: Relay, relayed: narad.Client, name: str) -> None:
    def lose_first_answers(request: Request) -> Answer | None:
        answer = relay.forward(request)
        return answer if request.method == "GET" or relay.requests.count(request) > 1 else None

    relay.answer = lose_first_answers

    assert relayed.ensure_topic(name, partitions=1)["name"] == name
    with pytest.raises(narad.OutcomeUnknown):
        relayed.change_topic(name, partitions=2)
    relayed.delete_topic(name)
    assert name not in [topic["name"] for topic in relayed.topics()]


def test_a_name_cannot_reach_another_route(client: narad.Client, topic: str) -> None:
    with pytest.raises(narad.Refused):
        client.delete_topic(f"{topic}/schema")
    with pytest.raises(ValueError, match="name of a topic"):
        client.topic("..")


def test_a_replay_begins_at_an_offset(client: narad.Client, topic: str) -> None:
    fill(client, topic, range(1200))

    assert [message.json() for message in client.replay(topic, partition=0, offset=150)] == list(range(150, 1200))
    assert list(client.replay(topic, partition=0, offset=1200)) == []
    with pytest.raises(narad.Refused, match="beyond the end"):
        list(client.replay(topic, partition=0, offset=5000))
    with pytest.raises(ValueError, match="offset needs a partition"):
        client.replay(topic, offset=1)


def test_a_replay_begins_at_a_time(client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=2)
    producer = client.producer(name)
    for partition in range(2):
        producer.send(["old"], partition=partition).result()
    assert len(stored(client, name)) == 2
    since = datetime.datetime.now(datetime.UTC) + datetime.timedelta(milliseconds=2)
    until(lambda: time.time() > since.timestamp())

    for partition in range(2):
        producer.send(["new"], partition=partition).result()

    assert [(message.partition, message.json()) for message in client.replay(name, since=since)] == [(0, ["new"]), (1, ["new"])]


def test_a_replay_ends_although_messages_keep_coming(client: narad.Client, topic: str) -> None:
    fill(client, topic, range(3))
    producer = client.producer(topic)

    copied = [producer.send(message.payload).result() for message in client.replay(topic)]

    assert len(copied) == 3


def test_a_replay_that_follows_one_partition_leaves_out_the_others(client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=2)
    producer = client.producer(name)
    producer.send("old", partition=1).result()
    messages = client.replay(name, partition=1, follow=True)
    assert next(messages).payload == b"old"

    client.change_topic(name, partitions=3)
    for partition in (0, 2, 1):
        producer.send(partition, partition=partition).result()
    assert next(messages).json() == 1
    producer.send("new", partition=1)
    assert next(messages).payload == b"new"


@pytest.mark.parametrize("partitions", [1, 3])
def test_a_replay_that_follows_waits_for_more(
    relay: Relay, relayed: narad.Client, client: narad.Client, name: str, partitions: int
) -> None:
    client.create_topic(name, partitions=partitions)
    producer = client.producer(name)
    producer.send("old", partition=0).result()
    messages = relayed.replay(name, follow=True)
    assert next(messages).payload == b"old"

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        relay.requests.clear()
        waiting = thread.submit(next, messages)
        until(lambda: any("/follow" in request.path for request in relay.requests))
        producer.send("new", partition=partitions - 1)
        assert waiting.result(60).payload == b"new"
    client.change_topic(name, partitions=4)
    producer.send("in a new partition", partition=3)
    assert next(messages).payload == b"in a new partition"
    client.change_topic(name, partitions=6)
    for partition in (5, 4):
        producer.send(partition, partition=partition)
        assert next(messages).json() == partition

    client.delete_topic(name)
    client.create_topic(name)
    with pytest.raises(narad.Refused, match="was deleted"):
        next(messages)


def test_a_replay_names_deleted_messages(client: narad.Client, broker: brokers.Broker, topic: str) -> None:
    fill(client, topic, range(5))
    assert len(stored(client, topic)) == 5
    brokers.request(broker.port, "POST", f"/v1/topics/{topic}/trim", {"partition": 0, "before": 3})

    with pytest.raises(narad.MessagesMissing) as missing:
        list(client.replay(topic, partition=0, offset=1))

    assert (missing.value.partition, missing.value.offset, missing.value.next_offset) == (0, 1, 3)
    assert stored(client, topic) == [3, 4]


def test_a_replay_names_damage_and_can_go_on(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def leave_out_offset_1(request: Request) -> Answer | None:
        answer = relay.forward(request)
        if answer and "/consume" in request.path:
            # The list has a head of 17 bytes with the count in it, and three messages of one size.
            head, listed = answer.body[:17], answer.body[17:]
            size = len(listed) // 3
            answer.body = head[:4] + (2).to_bytes(4, "big") + head[8:] + listed[:size] + listed[-size:]
        return answer

    fill(client, topic, range(3))
    assert len(stored(client, topic)) == 3
    relay.answer = leave_out_offset_1
    messages = relayed.replay(topic)

    assert next(messages).json() == 0
    with pytest.raises(narad.MessagesMissing, match="offsets 1 to 1"):
        next(messages)
    assert [message.json() for message in messages] == [2]


def test_a_replay_goes_on_after_each_request_has_failed(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    def fail_every_other(request: Request) -> Answer | None:
        return Answer(503, headers={"Retry-After": "3600"}) if len(relay.requests) % 2 else relay.forward(request)

    client.create_topic(name, partitions=2)
    producer = client.producer(name)
    for number in range(1200):
        producer.send(number, partition=number // 1100)
    producer.close()
    relay.answer = fail_every_other
    messages = relayed.replay(name)
    numbers = list[int]()

    for _ in range(20):
        with contextlib.suppress(narad.Unavailable):
            numbers.extend(message.json() for message in messages)

    assert numbers == list(range(1200))


def test_a_replay_goes_on_when_a_partition_is_back(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    fill(client, topic, [1])
    described = {"name": "any", "id": "1", "partitions": 1, "partition_stats": [{"index": 0, "reason": "a takeover"}]}
    relay.answer = lambda _: Answer(200, json.dumps(described).encode())
    messages = relayed.replay(topic)

    with pytest.raises(narad.Unavailable, match="a takeover"):
        next(messages)
    relay.answer = relay.forward

    assert [message.json() for message in messages] == [1]


def test_a_replay_passes_what_compaction_has_removed(client: narad.Client, broker: brokers.Broker, name: str) -> None:
    client.create_topic(name, partitions=1, compaction="latest")
    producer = client.producer(name)
    for number, key in enumerate("abbb"):
        producer.send(number, key=key).result()

    brokers.request(broker.port, "POST", f"/v1/topics/{name}/compact")

    assert stored(client, name) == [0, 3]


def test_a_tombstone_deletes_its_key(client: narad.Client, broker: brokers.Broker, name: str) -> None:
    client.create_topic(name, partitions=1, compaction="tombstones")
    producer = client.producer(name)
    producer.send(1, key="gone")
    producer.send(b"null", key="kept")
    producer.send(None, key="gone", tombstone=True).result()

    brokers.request(broker.port, "POST", f"/v1/topics/{name}/compact")

    left = [(message.key, message.payload, message.is_tombstone) for message in client.replay(name)]
    assert left == [(b"kept", b"null", False), (b"gone", b"", True)]
