"""Append, seek, purge and redrive."""

import datetime

import brokers
import pytest
from helpers import fill, stored
from relay import Answer, Relay, Request

import narad


def reject_all(broker: brokers.Broker, topic: str, reason: str = "any") -> None:
    while answer := brokers.request(broker.port, "GET", f"/v1/topics/{topic}/consume?max=100"):
        handles = [message["receipt_handle"] for message in answer["messages"]]
        brokers.request(broker.port, "POST", f"/v1/topics/{topic}/ack?reject=true&reason={reason}", {"receipt_handles": handles})


def test_an_append_stores_all_at_the_expected_offset_or_nothing(client: narad.Client, topic: str) -> None:
    keyed = narad.Message(payload=b"2", key=b"k", headers={"h": "v"})

    assert client.append(topic, [1, keyed], partition=0, expected_offset=0) == 2
    with pytest.raises(narad.WrongOffset) as conflict:
        client.append(topic, [3, 4], partition=0, expected_offset=1)
    with pytest.raises(ValueError, match="expected_offset"):
        client.append(topic, [3], partition=0, expected_offset=-1)
    with pytest.raises(TypeError, match="must be a list"):
        client.append(topic, "34", partition=0, expected_offset=2)

    assert (conflict.value.status, conflict.value.next_offset) == (409, 2)
    assert [(one.json(), one.key, one.headers) for one in client.replay(topic)] == [(1, None, {}), (2, b"k", {"h": "v"})]


def test_an_append_that_meets_its_own_first_try_is_no_conflict(relay: Relay, relayed: narad.Client, topic: str) -> None:
    def lose_the_first_answer(request: Request) -> Answer | None:
        relay.answer = relay.forward
        relay.forward(request)
        return None

    relay.answer = lose_the_first_answer

    with pytest.raises(narad.OutcomeUnknown):
        relayed.append(topic, [1], partition=0, expected_offset=0)
    assert stored(relayed, topic) == [1]


def test_a_seek_moves_one_group(client: narad.Client, broker: brokers.Broker, topic: str) -> None:
    def position(group: str = "") -> int:
        return int(brokers.request(broker.port, "GET", f"/v1/topics/{topic}{group}")["partition_stats"][0]["consumer_offset"])

    fill(client, topic, range(5))
    brokers.request(broker.port, "PUT", f"/v1/topics/{topic}/groups/billing", {"start": "earliest"})

    assert (client.seek(topic, "latest", dry_run=True)["skipped_messages"], position()) == (5, 0)
    client.seek(topic, 3, group="billing", partition=0)
    assert (position("?group=billing"), position()) == (3, 0)
    client.seek(topic, datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC), group="billing")
    assert position("?group=billing") == 0


def test_a_purge_deletes_all_messages(client: narad.Client, topic: str) -> None:
    fill(client, topic, range(3))

    assert (client.purge(topic, dry_run=True), stored(client, topic)) == (3, [0, 1, 2])
    assert (client.purge(topic), stored(client, topic)) == (3, [])


def test_a_redrive_ends_although_messages_die_again(
    relay: Relay, relayed: narad.Client, client: narad.Client, broker: brokers.Broker, topic: str
) -> None:
    def let_them_die_again(request: Request) -> Answer | None:
        answer = relay.forward(request)
        reject_all(broker, topic)
        return answer

    dead, other = f"{topic}-dead", f"{topic}-other"
    client.create_topic(dead, partitions=1)
    client.create_topic(other, partitions=1)
    client.change_topic(topic, dead_letter=dead)
    fill(client, topic, [1, 1])
    reject_all(broker, topic)
    relay.answer = let_them_die_again

    assert (relayed.redrive(dead), stored(client, topic)) == (2, [1] * 4)
    assert (client.redrive(dead, to=other), stored(client, other)) == (2, [1] * 2)


def test_a_redrive_chooses_by_group_and_reason(client: narad.Client, broker: brokers.Broker, topic: str) -> None:
    dead = f"{topic}-dead"
    client.create_topic(dead, partitions=1)
    client.change_topic(topic, dead_letter=dead)
    for reason in ("timeout", "invalid"):
        fill(client, topic, [reason == "timeout"])
        reject_all(broker, topic, reason)

    assert client.redrive(dead, group="billing") == 0
    assert (client.redrive(dead, group="", reason="time"), stored(client, topic)) == (1, [True, False, True])


def test_a_redrive_logs_why_a_letter_stays(client: narad.Client, broker: brokers.Broker, topic: str, caplog: pytest.LogCaptureFixture) -> None:
    dead = f"{topic}-dead"
    client.create_topic(dead, partitions=1)
    client.change_topic(topic, dead_letter=dead)
    fill(client, topic, [1])
    reject_all(broker, topic)
    client.change_topic(topic, schema={"type": "string"})

    assert client.redrive(dead) == 0

    assert f"messages stay in {dead}: not moved to {topic}: " in caplog.text
