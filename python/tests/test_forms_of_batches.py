"""A message is the same in the binary form of a list and in JSON."""

import dataclasses
import datetime

from relay import Relay

import narad


def test_a_message_keeps_each_field(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=1, compaction="tombstones")
    relay.answer = lambda request: relay.forward(dataclasses.replace(request, headers=request.headers | {"accept": "*/*"}))
    later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
    headers = narad.Message(payload=b"", headers={"z": ["é", b"\xff", None], "a": ',"payload":', "payload": ""}).headers
    # Python's own parser refuses the last two.
    payloads = [bytes(range(256)), b"text\n", b' { "}": "\\"]" }\n', b"[" * 100_000 + b"]" * 100_000, b"9" * 5000]

    producer = client.producer(name)
    for payload in payloads:
        producer.send(payload, key=b"\xfe", headers=headers, partition=0, deliver_at=later)
    producer.send(None, key="gone", tombstone=True).result()
    producer.send("delayed", key="k", delay=60).result()

    messages = list(client.replay(name))
    assert messages == list(relayed.replay(name))
    assert [message.payload for message in messages[:5]] == payloads
    assert messages[0].headers == headers | {"narad-deliver-at": str(int(later.timestamp() * 1000))}
    assert messages[5].is_tombstone
    assert list(messages[6].headers) == ["narad-deliver-at"]
