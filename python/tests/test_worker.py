"""The worker runs handlers, keeps their leases, and tells the broker each outcome."""

import json
import threading
import time
import urllib.parse

import brokers
import pytest
from forms import running
from helpers import Connect, fill, is_settled, stored, until
from relay import Answer, Relay, Request

import narad


def sent(relay: Relay, parameter: str) -> list[str]:
    """Returns the values that this parameter had in requests."""
    queries = [urllib.parse.parse_qs(urllib.parse.urlsplit(request.path).query) for request in relay.requests]
    return [query[parameter][0] for query in queries if parameter in query]


def test_each_message_is_handled_once_and_acked_in_batches(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    fill(client, topic, range(500))
    seen = list[narad.Message]()

    with running(relayed.worker(topic, seen.append)):
        until(lambda: len(seen) >= 500)

    assert sorted(message.json() for message in seen) == list(range(500))
    assert is_settled(client, topic)
    assert max(len(json.loads(request.body)["receipt_handles"]) for request in relay.requests if request.method == "POST") > 1


def test_slow_handlers_run_at_once_and_no_more_is_taken(client: narad.Client, broker: brokers.Broker, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        begun.append(message)
        go_on.wait(60)

    fill(client, topic, range(10))
    begun, go_on = list[narad.Message](), threading.Event()

    with running(client.worker(topic, handle, concurrency=4)):
        until(lambda: len(begun) == 4)
        left = brokers.request(broker.port, "GET", f"/v1/topics/{topic}/consume?max=100")
        go_on.set()

    assert [message["payload"] for message in left["messages"]] == [4, 5, 6, 7, 8, 9]


def test_a_job_outlasts_its_lease(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        deliveries.append(message.deliveries)
        # There are three renewals in the length of a lease.
        until(lambda: sent(relay, "extend").count("true") >= 4)

    fill(client, topic, [1])
    deliveries = list[int]()

    with running(relayed.worker(topic, handle, lease=2)):
        until(lambda: is_settled(client, topic))

    assert deliveries == [1]


def test_an_exception_is_a_retry_whose_pause_grows(
    relay: Relay, relayed: narad.Client, client: narad.Client, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    def handle(message: narad.Message) -> None:
        if message.deliveries <= 4:
            raise ValueError("not yet")

    fill(client, topic, [1])

    with running(relayed.worker(topic, handle, backoff=0.01, max_backoff=0.05)):
        until(lambda: is_settled(client, topic))

    assert sent(relay, "retry_after") == ["10ms", "20ms", "40ms", "50ms"]
    assert caplog.text.count("ValueError: not yet") == 4


def test_a_handler_names_its_pause(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        if message.deliveries == 1:
            raise narad.Retry(after=0.025)

    fill(client, topic, [1])

    with running(relayed.worker(topic, handle)):
        until(lambda: is_settled(client, topic))

    assert sent(relay, "retry_after") == ["25ms"]


def test_a_rejected_message_is_a_dead_letter_with_its_reason(client: narad.Client, topic: str) -> None:
    def handle(_: narad.Message) -> None:
        raise narad.Reject("a&b=+ " + "ü" * 2000)

    client.create_topic(f"{topic}-dead", partitions=1)
    client.change_topic(topic, dead_letter=f"{topic}-dead")
    fill(client, topic, [1])

    with running(client.worker(topic, handle)):
        until(lambda: is_settled(client, topic))

    (letter,) = client.replay(f"{topic}-dead")
    assert (letter.json(), letter.headers["narad-dead-reason"]) == (1, "a&b=+ " + "ü" * 509)


def test_the_last_error_of_a_handler_is_the_reason_of_its_dead_letter(client: narad.Client, url: str, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        # The limit changes while the worker runs.
        if message.deliveries == 2:
            with narad.Client(url) as operator:
                operator.change_topic(topic, max_deliveries=3)
        raise ValueError(f"try {message.deliveries} & more")

    client.create_topic(f"{topic}-dead", partitions=1)
    client.change_topic(topic, dead_letter=f"{topic}-dead", max_deliveries=2)
    fill(client, topic, [1])

    with running(client.worker(topic, handle, backoff=0)):
        until(lambda: is_settled(client, topic))

    assert [letter.headers["narad-dead-reason"] for letter in client.replay(f"{topic}-dead")] == ["ValueError: try 3 & more"]


def test_a_handler_for_batches_gets_lists(client: narad.Client, topic: str) -> None:
    fill(client, topic, range(250))
    batches = list[list[narad.Message]]()

    with running(client.batch_worker(topic, batches.append, size=30)):
        until(lambda: is_settled(client, topic))

    assert sorted(message.json() for batch in batches for message in batch) == list(range(250))
    assert max(map(len, batches)) == 30
    with pytest.raises(ValueError, match="size"):
        client.batch_worker(topic, batches.append, size=101)


@pytest.mark.parametrize("error", [narad.Reject("bad"), ValueError("bad")])
def test_a_bad_message_of_a_batch_dies_alone(client: narad.Client, topic: str, error: Exception) -> None:
    def handle(batch: list[narad.Message]) -> None:
        if 7 in (numbers := [message.json() for message in batch]):
            raise error
        done.extend(numbers)

    client.create_topic(f"{topic}-dead", partitions=1)
    client.change_topic(topic, dead_letter=f"{topic}-dead", max_deliveries=2)
    fill(client, topic, range(12))
    done = list[int]()

    with running(client.batch_worker(topic, handle, backoff=0)):
        until(lambda: is_settled(client, topic))

    assert stored(client, f"{topic}-dead") == [7]
    assert sorted(done) == [number for number in range(12) if number != 7]


def test_a_reject_without_a_dead_letter_topic_is_a_retry_after_the_longest_pause(
    relay: Relay, relayed: narad.Client, client: narad.Client, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    def handle(message: narad.Message) -> None:
        if message.deliveries == 1:
            raise narad.Reject("hopeless")

    fill(client, topic, [1])

    with running(relayed.worker(topic, handle, lease=3600, backoff=0.01, max_backoff=0.05)):
        until(lambda: is_settled(client, topic))

    assert sent(relay, "retry_after") == ["50ms"]
    assert "cannot be rejected" in caplog.text


def test_a_lost_lease_ends_nothing(
    relay: Relay, relayed: narad.Client, client: narad.Client, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    def end_the_first_lease_before_its_ack(request: Request) -> Answer | None:
        if request.method == "POST":
            relay.answer = relay.forward
            relay.forward(Request("POST", f"/v1/topics/{topic}/ack?extend=0", {}, request.body))
        return relay.forward(request)

    fill(client, topic, [1])
    relay.answer, seen = end_the_first_lease_before_its_ack, list[narad.Message]()

    with running(relayed.worker(topic, seen.append)):
        until(lambda: is_settled(client, topic))

    assert [message.deliveries for message in seen] == [1, 2]
    assert "leases are gone" in caplog.text


def test_consumes_and_acks_outlive_the_errors_of_a_proxy(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def fail_each_route_twice(request: Request) -> Answer | None:
        tries = sum(other.path.split("?")[0] == request.path.split("?")[0] for other in relay.requests)
        return None if tries == 1 else Answer(503, b"<html>No server</html>") if tries == 2 else relay.forward(request)

    fill(client, topic, [1])
    relay.answer, seen = fail_each_route_twice, list[narad.Message]()

    with running(relayed.worker(topic, seen.append)):
        until(lambda: is_settled(client, topic))

    assert [message.deliveries for message in seen] == [1]


def test_a_refused_ack_ends_no_other(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def refuse_the_first_ack(request: Request) -> Answer | None:
        if request.method == "POST" and "?" not in request.path:
            relay.answer = relay.forward
            return Answer(404, b"<html>Not Found</html>")
        return relay.forward(request)

    fill(client, topic, [1])
    relay.answer, seen = refuse_the_first_ack, list[narad.Message]()

    with running(relayed.worker(topic, seen.append, lease=1)) as ended:
        until(lambda: ended.done() or is_settled(client, topic))

    assert len(seen) >= 2


def test_a_refused_renewal_is_repeated(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def handle(_: narad.Message) -> None:
        until(lambda: sent(relay, "extend").count("true") >= 2)

    fill(client, topic, [1])
    relay.answer = lambda request: Answer(403) if "extend=true" in request.path else relay.forward(request)

    with running(relayed.worker(topic, handle, concurrency=1, lease=1, grace=0)) as ended:
        until(lambda: ended.done() or is_settled(client, topic))

    assert is_settled(client, topic)


def test_an_ack_that_hangs_delays_no_other(relay: Relay, relayed: narad.Client, client: narad.Client, topic: str) -> None:
    def hold_the_first_ack(request: Request) -> Answer | None:
        if request.method == "POST":
            acks.append(json.loads(request.body)["receipt_handles"])
            if acks[0][0] in json.loads(request.body)["receipt_handles"]:
                go_on.wait(90)
        return relay.forward(request)

    fill(client, topic, [1])
    relay.answer, acks, go_on = hold_the_first_ack, list[list[str]](), threading.Event()

    with running(relayed.worker(topic, id, lease=3600)):
        until(lambda: acks)
        fill(client, topic, [2])
        until(lambda: any(acks[0][0] not in handles for handles in acks))
        go_on.set()

    assert is_settled(client, topic)


def test_an_early_empty_answer_brings_a_pause(relay: Relay, relayed: narad.Client, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("narad._work.POLL", 1.0)
    relay.answer = lambda request: Answer(204) if "/consume" in request.path else relay.forward(request)
    begun = time.monotonic()

    with running(relayed.worker(topic, print, lease=3600)):
        until(lambda: len(relay.requests) >= 4)

    assert len(relay.requests) <= 3 + (time.monotonic() - begun) / 0.1


def test_a_stop_finishes_what_runs_and_gives_back_the_rest(
    client: narad.Client, broker: brokers.Broker, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def handle(message: narad.Message) -> None:
        if message.json() == 50:
            worker.stop()
            # The others are back while this handler still runs.
            while len(back) < 9 and (answer := brokers.request(broker.port, "GET", consume)):
                back.extend(answer["messages"])
        done.append(message.json())

    monkeypatch.setattr("narad._work.STALE", 3600)
    fill(client, topic, range(60))
    done, back, consume = list[int](), list[dict[str, int]](), f"/v1/topics/{topic}/consume?max=100&wait=10s"
    worker = client.worker(topic, handle, concurrency=1, lease=3600, grace=90)

    worker.run(signals=False)

    assert done == list(range(51))
    assert sorted((message["payload"], message["deliveries"]) for message in back) == [(number, 1) for number in range(51, 60)]
    assert client.topic(topic)["partition_stats"][0]["consumer_offset"] == 51


def test_jobs_do_not_wait_behind_a_slow_one(client: narad.Client, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def handle(message: narad.Message) -> None:
        if message.json() == 50:
            is_stuck.set()
            go_on.wait(90)

    monkeypatch.setattr("narad._work.STALE", 0.2)
    fill(client, topic, range(60))
    is_stuck, go_on, others = threading.Event(), threading.Event(), list[narad.Message]()

    with running(client.worker(topic, handle, concurrency=1, lease=3600)):
        until(is_stuck.is_set)
        with running(client.worker(topic, others.append)):
            until(lambda: len(others) == 9)
        go_on.set()

    assert {message.deliveries for message in others} == {1}


def test_a_crash_on_a_repeat_would_hit_no_more_repeats_than_there_are_handlers(
    client: narad.Client, broker: brokers.Broker, topic: str
) -> None:
    def leased() -> int:
        return int(brokers.request(broker.port, "GET", f"/v1/topics/{topic}")["partition_stats"][0]["leased_messages"])

    def handle(message: narad.Message) -> None:
        at_risk.append((message.deliveries, leased() if message.deliveries > 1 else 0))

    fill(client, topic, range(80))
    until(lambda: len(stored(client, topic)) == 80)
    taken = brokers.request(broker.port, "GET", f"/v1/topics/{topic}/consume?max=30&visibility=1h")["messages"]
    at_risk = list[tuple[int, int]]()

    with running(client.worker(topic, handle, concurrency=2)):
        # Quick jobs make the worker take messages ahead.
        until(lambda: len(at_risk) == 50 and leased() == 30)
        handles = [message["receipt_handle"] for message in taken]
        brokers.request(broker.port, "POST", f"/v1/topics/{topic}/ack?extend=0", {"receipt_handles": handles})
        until(lambda: len(at_risk) == 80)

    assert set(at_risk[50:]) <= {(2, 1), (2, 2)}


def test_a_worker_takes_nothing_ahead_if_a_message_has_only_one_delivery(
    relay: Relay, relayed: narad.Client, client: narad.Client, topic: str
) -> None:
    client.create_topic(f"{topic}-dead")
    client.change_topic(topic, dead_letter=f"{topic}-dead", max_deliveries=1)
    fill(client, topic, range(20))

    with running(relayed.worker(topic, id, concurrency=1, lease=3600)):
        until(lambda: is_settled(client, topic))

    assert set(sent(relay, "max")) == {"1"}


def test_a_handler_that_outlasts_the_grace_loses_its_message(client: narad.Client, broker: brokers.Broker, topic: str) -> None:
    def handle(_: narad.Message) -> None:
        worker.stop()
        go_on.wait(60)

    fill(client, topic, [1])
    go_on, worker = threading.Event(), client.worker(topic, handle, concurrency=1, lease=3600, grace=0.05)

    worker.run(signals=False)

    assert brokers.request(broker.port, "GET", f"/v1/topics/{topic}/consume?wait=10s")["deliveries"] == 2
    go_on.set()


def test_each_group_gets_every_message(client: narad.Client, topic: str) -> None:
    fill(client, topic, [1, 2])
    seen = list[narad.Message]()

    for count, group in [(2, "billing"), (4, "archive")]:
        with running(client.worker(topic, seen.append, group=group, start="earliest")):
            until(lambda: len(seen) == count)  # noqa: B023

    assert sorted(message.json() for message in seen) == [1, 1, 2, 2]
    assert stored(client, topic) == [1, 2]


@pytest.mark.parametrize("lease", [None, 10])
def test_a_missing_topic_ends_the_worker(client: narad.Client, name: str, lease: int | None) -> None:
    with pytest.raises(narad.Refused, match=name) as refusal:
        client.worker(name, print, lease=lease).run(signals=False)

    assert refusal.value.status == 404


def test_a_worker_stops_while_the_broker_is_away(relay: Relay, connect: Connect, topic: str) -> None:
    relay.answer = lambda _: Answer(503, headers={"Retry-After": "3600"})

    with running(connect(relay.url).worker(topic, print)):
        until(lambda: relay.requests)

    assert len(relay.requests) == 1
