"""The producer stores each message once and in order, or says why not."""

import asyncio
import concurrent.futures
import contextlib
import datetime
import time

import brokers
import pytest
from helpers import Connect, fill, hold_answers, stored, until
from relay import Answer, Relay, Request
from rig import free_port

import narad


def send_as_one_batch(url: str, topic: str, payloads: list[object]) -> list[BaseException | None]:
    """Returns the error of each message."""

    async def main() -> list[BaseException | None]:
        async with narad.AsyncClient(url) as client:
            producer = client.producer(topic)
            # No `send` yields to the event loop while the buffer has room.
            outcomes = [await producer.send(payload) for payload in payloads]
            with contextlib.suppress(narad.NaradError):
                await producer.flush()
            return [outcome.exception() for outcome in outcomes]

    return asyncio.run(main())


def test_single_sends_become_batches(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    go_on, producer = hold_answers(relay), relayed.producer(topic)
    producer.send(0)
    until(lambda: relay.requests)

    for number in range(1, 1201):
        producer.send(number)
    go_on.set()
    producer.flush()

    assert [int.from_bytes(request.body[4:8]) for request in relay.requests] == [1, 1000, 200]
    assert stored(client, topic) == list(range(1201))


def test_payloads_keys_and_headers_arrive_unchanged(client: narad.Client, topic: str) -> None:
    payloads = [bytes(range(256)), b"text\n\x00", b' { "a" :\t1.0e2, "}": "\\"]" }\n', b'"\\u0041"', b"null", "grüße 🙂".encode()]
    # Python's own parser refuses these two.
    payloads += [b"[" * 100_000 + b"]" * 100_000, b"9" * 5000, b"\xff" * (1 << 20)]
    headers: dict[str, str | bytes] = {"a": ',"payload":', "payload": "é", "raw": b"\xff"}
    producer = client.producer(topic)

    for payload in payloads:
        producer.send(payload, key=b"\xfe", headers=headers)
    producer.send("text", key="ключ")
    producer.send({"a": [1, None]})
    producer.close()

    *messages, text, value = client.replay(topic)
    assert [message.payload for message in messages] == payloads
    assert all((message.key, message.headers) == (b"\xfe", headers) for message in messages)
    assert (text.payload, text.key, text.headers) == (b"text", "ключ".encode(), {})
    assert (value.payload, value.key, value.topic, value.offset) == (b'{"a":[1,null]}', None, topic, 10)


def test_each_future_has_the_place_of_its_message(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=3)
    go_on, producer = hold_answers(relay), relayed.producer(name)

    futures = [producer.send(number, key=f"k{number // 3}" if number % 7 else None) for number in range(60)]
    go_on.set()
    producer.flush()

    places = {message.json(): narad.Stored(message.partition, message.offset) for message in client.replay(name)}
    assert [future.result() for future in futures] == [places[number] for number in range(60)]


def test_a_repeat_without_a_place_is_a_success(relay: Relay, relayed: narad.Client) -> None:
    relay.answer = lambda _: Answer(202, b'{"accepted":1}')

    assert relayed.producer("any").send(1).result() == narad.Stored(partition=-1, offset=-1)


def test_lost_answers_store_nothing_twice_and_keep_the_order(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    def fail_each_batch_twice(request: Request) -> Answer | None:
        answer = relay.forward(request)
        tries = sum(other.body == request.body for other in relay.requests)
        return {1: None, 2: Answer(502, b"<html>Bad Gateway</html>")}.get(tries, answer)

    client.create_topic(name, partitions=3)
    relay.answer = fail_each_batch_twice
    producer = relayed.producer(name)

    for number in range(1500):
        producer.send(number, key=f"k{number % 7}")
    producer.close()

    numbers = [message.json() for message in client.replay(name)]
    assert len(relay.requests) >= 6
    assert sorted(numbers) == list(range(1500))
    assert all([number for number in numbers if number % 7 == key] == list(range(key, 1500, 7)) for key in range(7))


def test_a_repeat_after_a_crash_of_the_broker_stores_nothing(connect: Connect, program: str) -> None:
    with brokers.running(program) as broker:
        relay, client = Relay(broker.port), connect(f"http://127.0.0.1:{broker.port}")
        client.create_topic("crash")

        def crash(request: Request) -> None:
            relay.answer = relay.forward
            answer = relay.forward(request)
            statuses.append(answer.status if answer else None)
            broker.end()
            broker.start()

        relay.answer, statuses = crash, list[int | None]()

        fill(connect(relay.url), "crash", [1])

        assert (statuses, stored(client, "crash")) == ([202], [1])
        relay.end()


def test_retry_after_is_honoured(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    def note(request: Request) -> Answer | None:
        begun = time.monotonic()
        answer = relay.forward(request)
        assert answer
        tries.append((begun, answer))
        return answer

    client.create_topic(name, partitions=1, max_bytes_per_second=1000)
    relay.answer, tries = note, list[tuple[float, Answer]]()
    producer = relayed.producer(name)

    # The first message overdraws the limit.
    producer.send(["x" * 1900]).result()
    producer.send(2).result()

    if len(tries) == 2:
        pytest.skip("the machine was so slow that the limit had recovered")
    (refused_at, refusal), (repeated_at, _) = tries[1:3]
    assert refusal.status == 429
    assert repeated_at - refused_at >= int(refusal.headers["Retry-After"]) >= 1
    assert len(stored(client, name)) == 2


def test_a_bad_message_fails_alone(relay: Relay, relayed: narad.Client, client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=1, schema={"type": "integer"})
    go_on, producer = hold_answers(relay), relayed.producer(name)
    bad = {5: {"no": "integer"}, 11: b"", 17: b"1" * ((1 << 20) + 1)}

    outcomes = [producer.send(bad.get(number, number)) for number in range(20)]
    go_on.set()

    with pytest.raises(narad.Refused, match="^payload: not what version 1 of the schema asks for"):
        producer.flush()
    errors = {number: error for number, outcome in enumerate(outcomes) if (error := outcome.exception())}
    assert {number: error.status for number, error in errors.items() if isinstance(error, narad.Refused)} == {5: 400, 11: 400, 17: 413}
    assert stored(client, name) == [number for number in range(20) if number not in bad]
    producer.flush()


def test_a_full_buffer_makes_the_sender_wait(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def answer_one_by_one(request: Request) -> Answer | None:
        ahead.append(len(sent) - len(stored(client, topic)))
        return relay.forward(request)

    relay.answer, ahead, sent = answer_one_by_one, list[int](), list[concurrent.futures.Future[narad.Stored]]()
    producer = relayed.producer(topic, buffer_bytes=30_000)

    for number in range(20):
        sent.append(producer.send([number, "x" * 10_000]))
    producer.close()

    assert max(ahead) <= 3
    assert len(stored(client, topic)) == 20


def test_without_any_answer_the_outcome_is_unknown(relay: Relay, connect: Connect, topic: str) -> None:
    relay.answer = lambda _: None
    producer = connect(relay.url, timeout=0.2).producer(topic)

    outcome = producer.send(1)

    with pytest.raises(narad.OutcomeUnknown):
        producer.flush()
    assert isinstance(outcome.exception(), narad.OutcomeUnknown)
    assert len({request.headers["idempotency-key"] for request in relay.requests}) == 1


@pytest.mark.parametrize("status", [400, 401, 413])
def test_a_refusal_after_a_lost_answer_leaves_the_outcome_unknown(relay: Relay, topic: str, status: int) -> None:
    relay.answer = lambda _: None if len(relay.requests) == 1 else Answer(status, b'{"error":"message 1: not now"}')

    errors = send_as_one_batch(relay.url, topic, [1, 2])

    assert [type(error) for error in errors] == [narad.OutcomeUnknown] * 2
    assert "not now" in str(errors[0])
    assert len(relay.requests) == 2


def test_a_503_brings_a_new_key_unless_a_try_is_in_doubt(relay: Relay, relayed: narad.Client, topic: str) -> None:
    away = Answer(503, b'{"error":"the partition is away"}')
    answers = [away, None, away]
    relay.answer = lambda request: answers.pop(0) if answers else relay.forward(request)

    fill(relayed, topic, [1])

    first, *later = [request.headers["idempotency-key"] for request in relay.requests]
    assert later == [later[0]] * 3
    assert first != later[0]


def test_a_batch_is_split_at_the_message_that_the_broker_names(relay: Relay, client: narad.Client, topic: str) -> None:
    errors = send_as_one_batch(relay.url, topic, [b"" if number == 77 else number for number in range(200)])

    assert [number for number, error in enumerate(errors) if error] == [77]
    assert [int.from_bytes(request.body[4:8]) for request in relay.requests] == [200, 77, 1, 22, 100]
    assert stored(client, topic) == [number for number in range(200) if number != 77]


def test_each_concurrent_flush_raises(url: str) -> None:
    async def send_and_flush(producer: narad.AsyncProducer) -> None:
        await producer.send(1)
        await producer.flush()

    async def main() -> list[type]:
        async with narad.AsyncClient(url) as client:
            producer = client.producer("missing")
            outcomes = await asyncio.gather(send_and_flush(producer), send_and_flush(producer), return_exceptions=True)
            return [type(outcome) for outcome in outcomes]

    assert asyncio.run(main()) == [narad.Refused, narad.Refused]


def test_without_a_connection_nothing_is_stored(connect: Connect) -> None:
    producer = connect(f"http://127.0.0.1:{free_port()}", timeout=0.2).producer("any")

    outcomes = [producer.send(number) for number in range(1100)]

    with pytest.raises(narad.Unavailable):
        producer.close()
    assert all(isinstance(outcome.exception(), narad.Unavailable) for outcome in outcomes)


def test_a_full_topic_fails_at_once_if_its_retry_after_outlasts_the_timeout(connect: Connect, url: str, name: str) -> None:
    client = connect(url, timeout=30)
    client.create_topic(name, max_bytes=10)
    producer = client.producer(name)

    producer.send("more than ten bytes")

    with pytest.raises(narad.Unavailable, match="max_bytes is 10"):
        producer.close()


def test_closing_the_client_flushes_its_producers(connect: Connect, url: str, client: narad.Client, topic: str) -> None:
    other = connect(url)
    producer = other.producer(topic)
    producer.send(1)

    other.close()

    assert stored(client, topic) == [1]
    with pytest.raises(RuntimeError, match="closed"):
        producer.send(2)


def test_closing_the_client_raises_the_error_of_a_producer_that_nobody_kept(connect: Connect, url: str) -> None:
    client = connect(url)
    assert client.producer("missing").send(1).exception()

    with pytest.raises(narad.Refused, match="missing"):
        client.close()


def test_a_message_has_its_delay_and_its_partition(client: narad.Client, name: str) -> None:
    client.create_topic(name, partitions=3)
    before = time.time()

    client.producer(name).send(1, delay=600, partition=2).result()

    (message,) = client.replay(name)
    assert message.partition == 2
    assert before + 599 <= int(message.headers["narad-deliver-at"]) / 1000 <= time.time() + 601


def test_a_message_has_its_time(client: narad.Client, topic: str) -> None:
    seconds = int(time.time()) + 600

    client.producer(topic).send(1, deliver_at=datetime.datetime.fromtimestamp(seconds, datetime.UTC)).result()

    assert [message.headers["narad-deliver-at"] for message in client.replay(topic)] == [f"{seconds}000"]


def test_what_cannot_be_sent_is_refused_at_the_call(client: narad.Client, topic: str) -> None:
    producer = client.producer(topic)

    with pytest.raises(TypeError, match="not JSON serializable"):
        producer.send(object())
    with pytest.raises(ValueError, match="JSON"):
        producer.send(float("nan"))
    with pytest.raises(ValueError, match="delay"):
        producer.send(1, delay=-1)
    with pytest.raises(TypeError, match="key"):
        producer.send(1, key=7)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="tombstone=True"):
        producer.send(None, key="k")
    with pytest.raises(ValueError, match="None as its payload"):
        producer.send(1, key="k", tombstone=True)
    with pytest.raises(ValueError, match="needs a key"):
        producer.send(None, tombstone=True)
    with pytest.raises(TypeError, match="must be a datetime"):
        producer.send(1, deliver_at=time.time())  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="deliver_at needs a time zone"):
        producer.send(1, deliver_at=datetime.datetime.now(datetime.UTC).replace(tzinfo=None))
    with pytest.raises(TypeError, match="delay must be a number, not timedelta"):
        producer.send(1, delay=datetime.timedelta(seconds=1))  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="either delay or deliver_at"):
        producer.send(1, delay=1, deliver_at=datetime.datetime.now(datetime.UTC))


def test_messages_that_outlast_their_event_loop_are_logged(relay: Relay, topic: str, caplog: pytest.LogCaptureFixture) -> None:
    async def forget_to_flush() -> None:
        await producer.send(1)
        await asyncio.to_thread(until, lambda: relay.requests)
        await producer.send(2)

    go_on, client = hold_answers(relay), narad.AsyncClient(relay.url)
    producer = client.producer(topic)

    asyncio.run(forget_to_flush())

    assert f"2 messages for {topic} have failed" in caplog.text
    with pytest.raises(narad.OutcomeUnknown):
        asyncio.run(client.close())
    go_on.set()


def test_a_send_as_the_last_step_of_a_program_fails_aloud(url: str, topic: str, caplog: pytest.LogCaptureFixture) -> None:
    outcome = asyncio.run(narad.AsyncClient(url).producer(topic).send(1))

    assert isinstance(outcome.exception(), narad.OutcomeUnknown)
    assert f"1 messages for {topic} have failed" in caplog.text
