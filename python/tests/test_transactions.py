"""A replay waits at an open transaction of Kafka."""

import concurrent.futures
import datetime
import json
import threading
import time
import urllib.parse

import pytest
from helpers import fill, until
from relay import Answer, Relay, Request

import narad


def hold_at(relay: Relay, stable: int) -> threading.Event:
    """Answers as the broker does while a transaction is open at the offset `stable`. The event commits it."""

    def answer(request: Request) -> Answer | None:
        answer = relay.forward(request)
        if committed.is_set() or not answer:
            return answer
        url = urllib.parse.urlsplit(request.path)
        query = dict(urllib.parse.parse_qsl(url.query))
        if url.path.endswith("/consume"):
            if (left := stable - int(query["offset"])) > 0:
                request.path = request.path.replace(f"max={query['max']}", f"max={left}")
                return relay.forward(request)
            # The head of a list: its mark, the count, the next offset and the flag for compaction.
            answer.body = answer.body[:4] + bytes(4) + stable.to_bytes(8) + bytes(1)
        elif url.path.endswith("/offsets"):
            answer.body = json.dumps({"partition": 0, "offset": stable}).encode()
        else:
            described = json.loads(answer.body)
            described["partition_stats"][0]["open_transaction"] = {"stable_offset": stable}
            answer.body = json.dumps(described).encode()
        return answer

    committed = threading.Event()
    relay.answer = answer
    return committed


def is_waiting(relay: Relay) -> bool:
    return sum(request.path.endswith("?partition=0") for request in relay.requests) >= 2


def test_a_replay_waits_at_an_open_transaction(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    fill(client, topic, range(5))
    committed = hold_at(relay, 2)
    messages = relayed.replay(topic)
    assert [next(messages).json(), next(messages).json()] == [0, 1]

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        rest = thread.submit(lambda: [message.json() for message in messages])
        until(lambda: rest.done() or is_waiting(relay))
        fill(client, topic, ["after its start"])
        committed.set()

    assert rest.result() == [2, 3, 4]


def test_a_replay_finds_a_time_behind_an_open_transaction(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    fill(client, topic, range(3))
    # Commit times are whole milliseconds.
    time.sleep(0.005)
    since = datetime.datetime.now(datetime.UTC)
    time.sleep(0.005)
    fill(client, topic, [3])
    committed = hold_at(relay, 1)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        read = thread.submit(lambda: [message.json() for message in relayed.replay(topic, since=since)])
        until(lambda: read.done() or is_waiting(relay))
        committed.set()

    assert read.result() == [3]


def test_a_replay_fails_if_its_partition_loses_its_end(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    fill(client, topic, [1])
    longer = {"name": topic, "id": "1", "partitions": 1, "partition_stats": [{"index": 0, "high_watermark": 9}]}
    relay.answer = lambda request: relay.forward(request) if "?" in request.path else Answer(200, json.dumps(longer).encode())
    messages = relayed.replay(topic)

    assert next(messages).json() == 1
    with pytest.raises(narad.Refused, match="now ends at offset 1"):
        next(messages)
