"""The trace context goes from each sender to the handler of its message."""

from forms import running
from helpers import until
from opentelemetry import trace

import narad


def span(number: int) -> trace.Span:
    state = trace.TraceState([("vendor", str(number))])
    return trace.NonRecordingSpan(trace.SpanContext(number, number, False, trace.TraceFlags(1), state))


def test_each_handler_runs_in_the_context_of_its_sender(client: narad.Client, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        context = trace.get_current_span().get_span_context()
        seen[message.json()] = (context.trace_id, context.span_id, context.trace_state.get("vendor"))

    producer, seen = client.producer(topic), dict[int, tuple[int, int, str | None]]()
    for number in (1, 2):
        with trace.use_span(span(number)):
            producer.send(number)
    with trace.use_span(span(3)):
        producer.send(3, headers={"traceparent": f"00-{9:032x}-{9:016x}-01"})
    producer.send(4)
    producer.send(5, headers={"traceparent": b"\xff"})

    with running(client.worker(topic, handle, concurrency=1)):
        until(lambda: len(seen) == 5)

    assert seen == {1: (1, 1, "1"), 2: (2, 2, "2"), 3: (9, 9, None), 4: (0, 0, None), 5: (0, 0, None)}
