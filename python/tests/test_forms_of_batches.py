"""A message keeps its fields in the binary forms of a batch and of a list."""

import datetime

import narad


def test_a_message_keeps_each_field(client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=1)
    later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
    headers = narad.Message(payload=b"", headers={"z": ["é", b"\xff", None], "a": ',"payload":', "payload": ""}).headers
    # Python's own parser refuses the last two.
    payloads = [bytes(range(256)), b"text\n", b' { "}": "\\"]" }\n', b"[" * 100_000 + b"]" * 100_000, b"9" * 5000]

    producer = client.producer(name)
    for payload in payloads:
        producer.send(payload, key=b"\xfe", headers=headers, partition=0, deliver_at=later)
    producer.send("delayed", key="k", delay=60).result()

    messages = list(client.replay(name))
    assert [message.payload for message in messages[:5]] == payloads
    assert messages[0].headers == headers | {"narad-deliver-at": str(int(later.timestamp() * 1000))}
    assert list(messages[5].headers) == ["narad-deliver-at"]


def test_a_tombstone_stays_one(client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=1, compaction="tombstones")

    client.producer(name).send(None, key="gone", tombstone=True).result()

    assert [(message.key, message.is_tombstone) for message in client.replay(name)] == [(b"gone", True)]
