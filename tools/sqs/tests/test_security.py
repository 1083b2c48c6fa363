"""Signatures and grants, with security on. The file runs once for each protocol."""

import contextlib
import dataclasses
import datetime
import http.client
import json
import os
import re
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

import freezegun  # type: ignore[import-not-found]
import pytest
from brokers import Broker, Key, running, sqs_headers
from clients import Queue, client, refused


@pytest.fixture(scope="module")
def admin(secure: Broker) -> Key:
    return secure.key("admin")


@pytest.fixture
def queue(secure: Broker, admin: Key) -> Queue:
    return Queue.create(client(secure, admin))


def plain_request(broker: Broker, method: str, url: str, body: str | None = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Sends a request as a program without an SDK does. Returns the status and the body."""
    with contextlib.closing(broker.connect()) as connection:
        connection.request(method, url.removeprefix(broker.endpoint), body, headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def presigned_send(queue: Queue, body: str, seconds: int = 300) -> str:
    """Returns a URL that sends a message. Only the query protocol has its parameters in the URL."""
    if queue.sqs.meta.service_model.protocol != "query":
        pytest.skip("this botocore presigns no parameters")
    return str(queue.sqs.generate_presigned_url("send_message", {"QueueUrl": queue.url, "MessageBody": body}, seconds, "GET"))


def clock_off_by(minutes: int) -> Any:
    """Moves the clock of the client."""
    return freezegun.freeze_time(datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=minutes))


def test_a_right_key_works(queue: Queue) -> None:
    queue.send("body")

    assert queue.bodies() == ["body"]


def test_a_wrong_secret_is_refused(secure: Broker, admin: Key, queue: Queue) -> None:
    with refused("SignatureDoesNotMatch", 403):
        Queue(client(secure, dataclasses.replace(admin, secret_access_key="wrong")), queue.url).send("body")

    assert queue.counts() == {}


def test_an_unknown_key_is_refused(secure: Broker) -> None:
    with refused("InvalidClientTokenId", 403):
        client(secure, Key()).list_queues()


def test_a_request_without_a_signature_is_refused(secure: Broker, queue: Queue) -> None:
    headers = {name: value for name, value in sqs_headers("ListQueues").items() if name != "Authorization"}
    query = urllib.parse.urlencode({"Action": "SendMessage", "MessageBody": "body"})

    assert plain_request(secure, "POST", "/", "{}", headers)[0] == 403
    assert plain_request(secure, "GET", f"{queue.url}?{query}")[0] == 403
    assert queue.counts() == {}


def test_a_body_that_changes_after_signing_is_refused(secure: Broker, admin: Key, queue: Queue) -> None:
    def change(request: Any, **_: object) -> None:
        request.body = request.body.replace(*((b"pay-1", b"pay-9") if isinstance(request.body, bytes) else ("pay-1", "pay-9")))

    sqs = client(secure, admin)
    sqs.meta.events.register("before-send", change)

    with refused("SignatureDoesNotMatch", 403):
        Queue(sqs, queue.url).send("pay-1")
    assert queue.counts() == {}


@pytest.mark.parametrize("sign", [-1, 1])
def test_a_clock_may_be_off_by_15_minutes(queue: Queue, sign: int) -> None:
    with clock_off_by(10 * sign):
        queue.send("in time")
    with clock_off_by(20 * sign), refused("SignatureDoesNotMatch", 403):
        queue.send("out of time")

    assert queue.bodies() == ["in time"]


def test_a_presigned_url_works(secure: Broker, queue: Queue) -> None:
    status, text = plain_request(secure, "GET", presigned_send(queue, "a b+c/ü~*"))

    assert status == 200, text
    assert queue.bodies() == ["a b+c/ü~*"]


def test_a_presigned_url_is_refused_if_it_has_changed_or_expired(secure: Broker, queue: Queue) -> None:
    changed = presigned_send(queue, "pay-1").replace("pay-1", "pay-9")
    with clock_off_by(-5):
        expired = presigned_send(queue, "late", seconds=60)

    assert [plain_request(secure, "GET", url)[0] for url in (changed, expired)] == [403, 403]
    assert queue.counts() == {}


def test_the_grants_of_the_user_count(secure: Broker, admin: Key, queue: Queue) -> None:
    producer = Queue(client(secure, secure.user("producer", f"produce:{queue.name}")), queue.url)
    consumer = Queue(client(secure, secure.user("consumer", f"consume:{queue.name}")), queue.url)
    other = Queue.create(client(secure, admin))
    producer.send("body")
    [message] = consumer.receive()
    forbidden: list[Callable[[], object]] = [
        producer.receive,
        lambda: producer.delete(message),
        lambda: producer.hide(message, 0),
        lambda: producer.sqs.purge_queue(QueueUrl=queue.url),
        lambda: producer.sqs.delete_queue(QueueUrl=queue.url),
        lambda: producer.sqs.tag_queue(QueueUrl=queue.url, Tags={"a": "b"}),
        lambda: producer.sqs.set_queue_attributes(QueueUrl=queue.url, Attributes={"DelaySeconds": "1"}),
        lambda: Queue.create(producer.sqs),
        lambda: Queue(producer.sqs, other.url).send("body"),
        lambda: consumer.send("body"),
    ]

    for call in forbidden:
        with refused("AccessDenied", 403):
            call()

    assert producer.sqs.list_queues()["QueueUrls"] == [queue.url]
    consumer.delete(message)
    assert queue.counts() == other.counts() == {}


def test_the_key_of_a_deleted_user_is_refused(secure: Broker) -> None:
    sqs = client(secure, secure.user("leaver", "consume:nothing"))
    sqs.list_queues()

    secure.admin("user", "rm", "leaver")

    with refused("InvalidClientTokenId", 403):
        sqs.list_queues()


def test_a_key_is_listed_without_its_secret_until_it_is_deleted(secure: Broker) -> None:
    key, other = secure.user("holder", "consume:nothing"), secure.key("holder")
    listed = secure.admin("user", "key", "ls", "holder")
    assert key.access_key_id in listed
    assert key.secret_access_key not in listed

    secure.admin("user", "key", "rm", "holder", key.access_key_id)

    assert json.loads(secure.admin("user", "key", "ls", "holder", "--json"))["access_key_id"] == other.access_key_id
    client(secure, other).list_queues()
    with refused("InvalidClientTokenId", 403):
        client(secure, key).list_queues()


def test_the_metrics_say_when_the_certificate_expires() -> None:
    with running(os.environ["NARAD"], tls=True) as broker, contextlib.closing(http.client.HTTPConnection("127.0.0.1", broker.port)) as v1:
        v1.request("GET", "/metrics")
        [expiry] = re.findall(r"^narad_sqs_tls_certificate_expiry_timestamp_seconds (\d+)$", v1.getresponse().read().decode(), re.MULTILINE)

    assert round((int(expiry) - time.time()) / 86400) == 2


def test_a_key_survives_a_kill_and_its_secret_is_in_no_file() -> None:
    with running(os.environ["NARAD"], security=True) as broker:
        key = broker.key("admin")

        broker.end()
        files = [broker.log, *(path for path in broker.dir.rglob("*") if path.is_file())]
        assert [path for path in files if key.secret_access_key.encode() in path.read_bytes()] == []
        broker.start()
        broker.wait_until_ready()

        client(broker, key).list_queues()
