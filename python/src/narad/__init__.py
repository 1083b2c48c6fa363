"""Producers and workers for the message broker Narad. `Client` blocks, and `AsyncClient` is the same for asyncio."""

from ._async import AsyncClient, AsyncProducer, AsyncWorker
from ._blocking import Client, Producer, Worker
from ._errors import MessagesMissing, NaradError, OutcomeUnknown, Refused, Reject, Retry, Unavailable, WrongOffset
from ._message import Message, Stored

__all__ = [
    "AsyncClient",
    "AsyncProducer",
    "AsyncWorker",
    "Client",
    "Message",
    "MessagesMissing",
    "NaradError",
    "OutcomeUnknown",
    "Producer",
    "Refused",
    "Reject",
    "Retry",
    "Stored",
    "Unavailable",
    "Worker",
    "WrongOffset",
]
