"""Carries the trace context in the headers of messages. Without OpenTelemetry it does nothing."""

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

_UNCHANGED = contextlib.nullcontext()


def with_current(headers: Mapping[str, str | bytes] | None) -> Mapping[str, str | bytes] | None:
    """Adds the caller's current context, unless `headers` has one."""
    if not _propagator or (headers and "traceparent" in headers) or not trace.get_current_span().get_span_context().is_valid:
        return headers
    current = dict[str, str]()
    _propagator.inject(current)
    return {**current, **(headers or {})}


def continued(message: Message) -> contextlib.AbstractContextManager[None]:
    """Makes the context of the message's sender the current one."""
    return _attached(message) if _propagator and "traceparent" in message.headers else _UNCHANGED


@contextlib.contextmanager
def _attached(message: Message) -> Iterator[None]:
    texts = {name: value for name, value in message.headers.items() if isinstance(value, str)}
    token = context.attach(TraceContextTextMapPropagator().extract(texts))
    try:
        yield
    finally:
        context.detach(token)
