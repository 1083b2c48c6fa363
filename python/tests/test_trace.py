"""The trace context goes from each sender to the broker, and to the handler of its message."""

import pytest
from forms import running
from helpers import hold_answers, until
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from relay import Relay

import narad


def span(number: int, flags: int = 1) -> trace.Span:
    state = trace.TraceState([("vendor", str(number))])
    return trace.NonRecordingSpan(trace.SpanContext(number, number, False, trace.TraceFlags(flags), state))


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


def test_a_request_continues_the_trace_of_its_sender(relay: Relay, relayed: narad.Client, topic: str) -> None:
    with trace.use_span(span(7)):
        relayed.producer(topic).send(1).result()
        relayed.append(topic, [2], partition=0, expected_offset=1)

    contexts = [(request.headers["traceparent"], request.headers["tracestate"]) for request in relay.requests]
    assert contexts == [(f"00-{7:032x}-{7:016x}-01", "vendor=7")] * 2


def test_the_span_of_a_batch_joins_the_traces_of_all_its_senders(
    relay: Relay, relayed: narad.Client, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    go_on, producer = hold_answers(relay), relayed.producer(topic)
    producer.send("without a trace")
    until(lambda: relay.requests)

    for sender in (span(1, flags=0), span(2), span(3), span(3)):
        with trace.use_span(sender):
            producer.send("traced")
    go_on.set()
    producer.flush()

    (batch,) = exporter.get_finished_spans()
    assert batch.parent and batch.context
    assert (batch.name, batch.parent.span_id, [link.context.trace_id for link in batch.links]) == (f"send {topic}", 2, [3, 1])
    assert [request.headers.get("traceparent") for request in relay.requests] == [None, f"00-{2:032x}-{batch.context.span_id:016x}-01"]
