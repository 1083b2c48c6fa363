"""Each action through botocore, whose parsers judge the answers. The file runs once for each protocol."""

import concurrent.futures
import hashlib
import json
import os
import uuid
from typing import Any

import pytest
from brokers import ACCOUNT, Broker, Key, request, running
from clients import Queue, client, refused
from rig import wait_until

NO_QUEUE = "AWS.SimpleQueueService.NonExistentQueue"
MIB = 1 << 20


def with_dead_letters(sqs: Any) -> tuple[Queue, Queue]:
    """Returns a queue that delivers each message once, and its dead-letter queue."""
    dead = Queue.create(sqs)
    policy = {"deadLetterTargetArn": dead.attributes()["QueueArn"], "maxReceiveCount": 1}
    return Queue.create(sqs, RedrivePolicy=json.dumps(policy)), dead


def test_a_queue_is_created_found_and_deleted(broker: Broker, sqs: Any) -> None:
    queue = Queue.create(sqs)

    assert queue.url == f"{broker.endpoint}/{ACCOUNT}/{queue.name}"
    assert sqs.get_queue_url(QueueName=queue.name)["QueueUrl"] == queue.url
    assert sqs.create_queue(QueueName=queue.name)["QueueUrl"] == queue.url
    with refused("QueueAlreadyExists"):
        sqs.create_queue(QueueName=queue.name, Attributes={"VisibilityTimeout": "7"})
    assert sqs.delete_queue(QueueUrl=queue.url)["ResponseMetadata"]["RequestId"]
    with refused(NO_QUEUE):
        queue.send("late")
    with pytest.raises(sqs.exceptions.QueueDoesNotExist):
        sqs.get_queue_url(QueueName=queue.name)


def test_queues_are_listed_in_pages(sqs: Any) -> None:
    prefix = uuid.uuid4().hex
    urls = [sqs.create_queue(QueueName=f"{prefix}-{number}")["QueueUrl"] for number in range(3)]

    pages = sqs.get_paginator("list_queues").paginate(QueueNamePrefix=prefix, PaginationConfig={"PageSize": 2})

    assert [page["QueueUrls"] for page in pages] == [urls[:2], urls[2:]]
    assert "QueueUrls" not in sqs.list_queues(QueueNamePrefix=f"{prefix}-none")


def test_the_arn_has_the_region_of_the_signature(broker: Broker, key: Key) -> None:
    queue = Queue.create(client(broker, key, "eu-west-3"))

    assert queue.attributes()["QueueArn"] == f"arn:aws:sqs:eu-west-3:{ACCOUNT}:{queue.name}"


def test_attributes_and_tags_are_kept(sqs: Any) -> None:
    queue = Queue.create(sqs)
    attributes = {"VisibilityTimeout": "0", "DelaySeconds": "900", "MessageRetentionPeriod": "60", "KmsMasterKeyId": "alias/a"}

    sqs.set_queue_attributes(QueueUrl=queue.url, Attributes=attributes)
    sqs.tag_queue(QueueUrl=queue.url, Tags={"team": "a & <b>", "cost centre": "ü", "old": "x"})
    sqs.untag_queue(QueueUrl=queue.url, TagKeys=["old"])

    assert attributes.items() <= queue.attributes().items()
    assert sqs.list_queue_tags(QueueUrl=queue.url)["Tags"] == {"team": "a & <b>", "cost centre": "ü"}


@pytest.mark.parametrize(
    "body",
    [" <a b=\"c\">&amp; ]]> 'd' + %20 = \\ ", "line\r\nline\rline\n\t", "ü 漢 😀 \ufffd", '"quoted"', "<" * MIB],
    ids=["markup", "line-ends", "unicode", "json", "largest"],
)
def test_a_body_comes_back_as_it_was_sent(sqs: Any, body: str) -> None:
    queue = Queue.create(sqs)

    sent = queue.send(body)
    [message] = queue.receive()

    assert message["MD5OfBody"] == sent["MD5OfMessageBody"] == hashlib.md5(body.encode()).hexdigest()
    assert message["Body"].encode() == body.encode()
    assert message["MessageId"] == sent["MessageId"]


def test_message_attributes_keep_their_types(sqs: Any) -> None:
    queue, trace = Queue.create(sqs), "Root=1-5759e988-bd862e3fe1be46a994272793"
    attributes: dict[str, dict[str, Any]] = {
        "Text": {"DataType": "String", "StringValue": "a <ü>"},
        "text": {"DataType": "Number.float", "StringValue": "1.5"},
        "bytes": {"DataType": "Binary.png", "BinaryValue": bytes(range(256))},
    }

    system = {"AWSTraceHeader": {"DataType": "String", "StringValue": trace}}
    sent = queue.send("body", MessageAttributes=attributes, MessageSystemAttributes=system)
    [message] = queue.receive()

    assert message["MessageAttributes"] == attributes
    assert message["MD5OfMessageAttributes"] == sent["MD5OfMessageAttributes"] == md5_of_attributes(attributes)
    assert message["Attributes"]["AWSTraceHeader"] == trace


def md5_of_attributes(attributes: dict[str, dict[str, Any]]) -> str:
    """Returns the sum that the SDKs for Java and .NET check. botocore checks none."""

    def field(data: bytes) -> bytes:
        return len(data).to_bytes(4) + data

    digest = hashlib.md5()
    for name, attribute in sorted(attributes.items()):
        value = b"\2" + field(attribute["BinaryValue"]) if "BinaryValue" in attribute else b"\1" + field(attribute["StringValue"].encode())
        digest.update(field(name.encode()) + field(attribute["DataType"].encode()) + value)
    return digest.hexdigest()


def test_a_refused_message_is_not_stored(sqs: Any) -> None:
    queue = Queue.create(sqs)

    with refused("InvalidParameterValue"):
        queue.send("x" * (MIB + 1))
    with refused("InvalidMessageContents"):
        queue.send("a\0b")
    with refused("InvalidParameterValue"):
        queue.send("late", DelaySeconds=901)
    with refused("AWS.SimpleQueueService.BatchEntryIdsNotDistinct"):
        sqs.send_message_batch(QueueUrl=queue.url, Entries=[{"Id": "a", "MessageBody": "a"}] * 2)

    assert queue.counts() == {}


def test_a_batch_answers_each_entry(sqs: Any) -> None:
    queue = Queue.create(sqs, VisibilityTimeout="600")
    bodies = [f"m{number}" for number in range(10)]

    sent = sqs.send_message_batch(QueueUrl=queue.url, Entries=[{"Id": body, "MessageBody": body} for body in bodies])
    handles = [{"Id": message["Body"], "ReceiptHandle": message["ReceiptHandle"]} for message in queue.receive()]
    shown = sqs.change_message_visibility_batch(QueueUrl=queue.url, Entries=[{**handle, "VisibilityTimeout": 0} for handle in handles[:3]])
    deleted = sqs.delete_message_batch(QueueUrl=queue.url, Entries=[*handles[3:], {"Id": "bad", "ReceiptHandle": "nonsense"}])

    assert [entry["Id"] for entry in sent["Successful"]] == bodies
    assert (len(shown["Successful"]), len(deleted["Successful"])) == (3, 7)
    assert [(entry["Id"], entry["Code"], entry["SenderFault"]) for entry in deleted["Failed"]] == [("bad", "ReceiptHandleIsInvalid", True)]
    assert queue.counts() == {"visible": 3}


def test_counts_are_exact_and_a_purge_ends_all(sqs: Any) -> None:
    queue = Queue.create(sqs, VisibilityTimeout="600")
    for delay in (0, 0, 0, 900):
        queue.send("body", DelaySeconds=delay)
    queue.receive(MaxNumberOfMessages=1)

    assert queue.counts() == {"visible": 2, "leased": 1, "delayed": 1}
    sqs.purge_queue(QueueUrl=queue.url)
    assert queue.counts() == {}
    assert queue.receive() == []


def test_a_long_poll_wakes_for_a_delay_a_lease_and_a_send(sqs: Any) -> None:
    queue = Queue.create(sqs, VisibilityTimeout="600")
    queue.send("first", DelaySeconds=1)

    [first] = queue.receive(WaitTimeSeconds=20, VisibilityTimeout=1)
    [again] = queue.receive(WaitTimeSeconds=20)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(queue.bodies, WaitTimeSeconds=20)
        queue.send("second")

    assert again["MessageId"] == first["MessageId"]
    assert [message["Attributes"]["ApproximateReceiveCount"] for message in (first, again)] == ["1", "2"]
    assert waiting.result() == ["second"]


def test_an_old_handle_still_deletes(sqs: Any) -> None:
    queue = Queue.create(sqs, VisibilityTimeout="600")
    queue.send("body")
    [old] = queue.receive(VisibilityTimeout=0)
    [new] = queue.receive()

    queue.delete(old)

    assert queue.counts() == {}
    queue.delete(new)


def test_a_dead_letter_keeps_its_id_and_moves_back(sqs: Any) -> None:
    queue, dead = with_dead_letters(sqs)
    attributes, arn = {"a": {"DataType": "Number", "StringValue": "1"}}, dead.attributes()["QueueArn"]
    sent = queue.send("poison", MessageAttributes=attributes)

    queue.hide(queue.receive()[0], 0)
    assert queue.receive() == []
    [letter] = dead.receive(VisibilityTimeout=0)
    sqs.start_message_move_task(SourceArn=arn)
    [back] = queue.receive(WaitTimeSeconds=20)

    assert sqs.list_dead_letter_source_queues(QueueUrl=dead.url)["queueUrls"] == [queue.url]
    for message in (letter, back):
        assert (message["MessageId"], message["MessageAttributes"]) == (sent["MessageId"], attributes)
    wait_until("the task is complete", lambda: sqs.list_message_move_tasks(SourceArn=arn)["Results"][0]["Status"] == "COMPLETED", 30)
    assert sqs.list_message_move_tasks(SourceArn=arn)["Results"][0]["ApproximateNumberOfMessagesMoved"] == 1


def test_a_move_task_is_cancelled(sqs: Any) -> None:
    (_, dead), target = with_dead_letters(sqs), Queue.create(sqs)
    arn = dead.attributes()["QueueArn"]
    for _ in range(6):
        sqs.send_message_batch(QueueUrl=dead.url, Entries=[{"Id": str(number), "MessageBody": "x"} for number in range(10)])
    task = sqs.start_message_move_task(SourceArn=arn, DestinationArn=target.attributes()["QueueArn"], MaxNumberOfMessagesPerSecond=1)

    sqs.cancel_message_move_task(TaskHandle=task["TaskHandle"])

    wait_until("the task is cancelled", lambda: sqs.list_message_move_tasks(SourceArn=arn)["Results"][0]["Status"] == "CANCELLED", 30)
    assert dead.counts()


def test_a_fifo_queue_holds_back_only_the_group_of_a_leased_message(sqs: Any) -> None:
    queue = Queue.create(sqs, FifoQueue="true", ContentBasedDeduplication="true", VisibilityTimeout="600")
    for body in ("a1", "a2", "a3", "b1"):
        queue.send(body, MessageGroupId=body[0])

    [first] = queue.receive(MaxNumberOfMessages=1)
    assert (first["Body"], queue.bodies()) == ("a1", ["b1"])
    queue.delete(first)
    assert queue.bodies() == ["a2", "a3"]


def test_a_fifo_queue_stores_no_duplicate(sqs: Any) -> None:
    queue = Queue.create(sqs, FifoQueue="true")
    first = queue.send("one", MessageGroupId="g", MessageDeduplicationId="d")
    queue.delete(queue.receive()[0])

    second = queue.send("two", MessageGroupId="g", MessageDeduplicationId="d")

    assert second["MessageId"] == first["MessageId"]
    assert queue.counts() == {}


def test_a_fifo_queue_repeats_an_attempt_and_refuses_an_ended_lease(sqs: Any) -> None:
    queue = Queue.create(sqs, FifoQueue="true", ContentBasedDeduplication="true", VisibilityTimeout="600")
    queue.send("one", MessageGroupId="g")

    [message] = queue.receive(ReceiveRequestAttemptId="attempt")
    assert queue.bodies(ReceiveRequestAttemptId="attempt") == ["one"]
    queue.hide(message, 0)
    with refused("InvalidParameterValue"):
        queue.delete(message)
    assert queue.counts() == {"visible": 1}


def test_permissions_are_not_supported(sqs: Any) -> None:
    queue = Queue.create(sqs)

    with refused("AWS.SimpleQueueService.UnsupportedOperation"):
        sqs.add_permission(QueueUrl=queue.url, Label="all", AWSAccountIds=[ACCOUNT], Actions=["SendMessage"])
    with refused("AWS.SimpleQueueService.UnsupportedOperation"):
        sqs.remove_permission(QueueUrl=queue.url, Label="all")


def test_messages_cross_between_sqs_and_v1(dev: Broker) -> None:
    queue = Queue.create(client(dev))
    topic = f"/v1/topics/{queue.name}"

    queue.send("from sqs", MessageAttributes={"colour": {"DataType": "String", "StringValue": "red"}})
    consumed = request(dev.port, "GET", f"{topic}/consume?wait=10s&visibility=10m")
    binary = {"payload": "/w==", "payload_encoding": "base64", "headers": {"colour": "blue"}}
    request(dev.port, "POST", f"{topic}/produce/batch", {"messages": [binary]})
    [received] = queue.receive(WaitTimeSeconds=20)

    assert (consumed["payload"], consumed["headers"]["colour"]) == ("from sqs", "red")
    assert received["Body"] == "/w=="
    assert {name: value["StringValue"] for name, value in received["MessageAttributes"].items()} == {
        "colour": "blue",
        "narad-encoding": "base64",
    }


def test_a_kill_loses_no_message_tag_or_duplicate_id() -> None:
    with running(os.environ["NARAD"]) as broker:
        queue = Queue.create(client(broker), FifoQueue="true", VisibilityTimeout="600")
        queue.sqs.tag_queue(QueueUrl=queue.url, Tags={"team": "a"})
        sent = queue.send("one", MessageGroupId="g", MessageDeduplicationId="d")

        broker.end()
        broker.start()
        broker.wait_until_ready()

        queue.sqs = client(broker)
        assert queue.send("two", MessageGroupId="g", MessageDeduplicationId="d")["MessageId"] == sent["MessageId"]
        assert queue.bodies(WaitTimeSeconds=20) == ["one"]
        assert queue.attributes()["VisibilityTimeout"] == "600"
        assert queue.sqs.list_queue_tags(QueueUrl=queue.url)["Tags"] == {"team": "a"}
