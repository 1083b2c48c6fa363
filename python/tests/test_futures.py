"""The futures of the blocking form are those of the standard library, and no code of the program freezes their client."""

import asyncio
import concurrent.futures
import contextlib
import logging
import sys
import threading

import pytest
from helpers import hold_answers, run_program, stored
from relay import Relay

import narad

Future = concurrent.futures.Future[narad.Stored]


def test_the_standard_library_can_wait_for_a_future(relay: Relay, topic: str) -> None:
    async def wait_with_asyncio() -> narad.Stored:
        wrapped = asyncio.wrap_future(futures[0])
        go_on.set()
        return await wrapped

    go_on = hold_answers(relay)
    with narad.Client(relay.url) as client:
        producer = client.producer(topic)
        futures = [producer.send(number) for number in range(4)]

        assert (futures[1].cancel(), futures[1].running(), futures[1].done()) == (False, True, False)
        with pytest.raises(TimeoutError):
            futures[1].result(0)
        assert asyncio.run(wait_with_asyncio()) == (0, 0)
        assert {future.result().offset for future in concurrent.futures.as_completed(futures[:3], 60)} == {0, 1, 2}
    assert concurrent.futures.wait(futures, 0).done == set(futures)


def test_a_callback_can_send_and_wait_and_a_close_waits_for_it(relay: Relay, url: str, topic: str) -> None:
    def send_more(future: Future) -> None:
        # The buffer has room for one, so these wait for it too.
        producer.send(f'"after {future.result().offset}"').result()
        producer.send(3)
        producer.flush()
        producer.send(4)

    go_on = hold_answers(relay)
    with narad.Client(relay.url) as client:
        producer = client.producer(topic, buffer_bytes=1)
        first = producer.send(1)
        first.add_done_callback(lambda _: sys.exit())
        first.add_done_callback(send_more)
        go_on.set()

    with narad.Client(url) as client:
        assert stored(client, topic) == [1, "after 0", 3, 4]


def test_a_flush_returns_after_the_callbacks_in_their_order(relay: Relay, topic: str) -> None:
    go_on, offsets = hold_answers(relay), list[int]()
    with narad.Client(relay.url) as client:
        producer = client.producer(topic)
        for number in range(500):
            producer.send(number).add_done_callback(lambda future: offsets.append(future.result().offset))

        go_on.set()
        producer.flush()

        assert offsets == list(range(500))


def test_a_callback_that_hangs_stops_no_message_and_no_close(relay: Relay, topic: str, caplog: pytest.LogCaptureFixture) -> None:
    go_on, never = hold_answers(relay), threading.Event()
    with narad.Client(relay.url) as client:
        client._thread.callbacks._timeout = 0.1
        producer = client.producer(topic)
        producer.send(1).add_done_callback(lambda _: never.wait())
        go_on.set()

        assert producer.send(2).result(60).offset == 1
    assert "has not returned" in caplog.text
    never.set()


def test_a_handler_of_the_log_cannot_wait_for_its_client(url: str, topic: str) -> None:
    class Forward(logging.Handler):
        def emit(self, _: logging.LogRecord) -> None:
            with pytest.raises(RuntimeError, match="must not wait"):
                client.producer(topic).send(1).result()

    handler = Forward()
    with contextlib.ExitStack() as stack, pytest.raises(narad.Refused), narad.Client(url) as client:
        logging.getLogger("narad").addHandler(handler)
        stack.callback(logging.getLogger("narad").removeHandler, handler)

        client.producer("missing").send(0).exception(60)

    with narad.Client(url) as client:
        assert stored(client, topic) == [1]


def test_the_handler_of_a_signal_can_flush_in_the_middle_of_a_send(url: str, topic: str) -> None:
    program = """
import sys, narad
def flush_at_each_line(frame, *_):
    producer.flush()
    return flush_at_each_line
with narad.Client(sys.argv[1]) as client:
    producer = client.producer(sys.argv[2])
    producer.send(1).result()
    sys.settrace(flush_at_each_line)
    sent = producer.send(2)
    sys.settrace(None)
    print(sent.result().offset)
"""
    assert run_program(program, url, topic) == ("1\n", "")
