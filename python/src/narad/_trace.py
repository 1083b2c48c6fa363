"""Carries the trace context in the headers of messages and of requests. Without OpenTelemetry it does nothing."""

import contextlib
from collections.abc import Iterator, Mapping

from ._message import Message

try:
    from opentelemetry import context, trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ImportError:
    _propagator = None
else:
    _propagator = TraceContextTextMapPropagator()

# The `traceparent` and the `tracestate` of a message.
Parent = tuple[str, str]
# The SDK of OpenTelemetry keeps no more by default.
MOST_LINKS = 128
_UNCHANGED = contextlib.nullcontext()


def current() -> dict[str, str]:
    """Returns the headers that name the caller's current context, if it has one."""
    headers = dict[str, str]()
    if _propagator:
        _propagator.inject(headers)
    return headers


def with_current(headers: Mapping[str, str | bytes] | None) -> Mapping[str, str | bytes] | None:
    """Adds the caller's current context, unless `headers` has one."""
    if not _propagator or not context.get_current() or (headers and "traceparent" in headers):
        return headers
    return {**current(), **(headers or {})}


def parent_of(headers: Mapping[str, object]) -> Parent | None:
    parent, state = headers.get("traceparent"), headers.get("tracestate")
    return (parent, state if isinstance(state, str) else "") if isinstance(parent, str) else None


def sending(topic: str, parents: list[Parent | None]) -> contextlib.AbstractContextManager[object]:
    """Makes a span for the request of a batch. It lies in the first sampled trace of the messages, and links to the others.

    The broker gives a request's context to each message without one. So a batch with such a message gets no span.
    """
    if not _propagator or None in parents:
        return _UNCHANGED
    # The lowest bit of the flags means sampled.
    distinct = sorted(filter(None, dict.fromkeys(parents)), key=lambda parent: parent[0][-1:] not in "13579bdf")
    first, *others = [_extract(parent) for parent in distinct[: MOST_LINKS + 1]]
    links = [trace.Link(trace.get_current_span(other).get_span_context()) for other in others]
    attributes: dict[str, str | int] = {
        "messaging.system": "narad",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": topic,
        "messaging.batch.message_count": len(parents),
    }
    return trace.get_tracer("narad").start_as_current_span(f"send {topic}", first, trace.SpanKind.CLIENT, attributes, links)


def continued(messages: list[Message]) -> contextlib.AbstractContextManager[None]:
    """Makes the context of the sender the current one, if there is only one message."""
    if _propagator and len(messages) == 1 and messages[0].headers and (parent := parent_of(messages[0].headers)):
        return _attached(parent)
    return _UNCHANGED


def _extract(parent: Parent) -> context.Context:
    return TraceContextTextMapPropagator().extract({"traceparent": parent[0], "tracestate": parent[1]})


@contextlib.contextmanager
def _attached(parent: Parent) -> Iterator[None]:
    token = context.attach(_extract(parent))
    try:
        yield
    finally:
        context.detach(token)
