"""A message as a handler or a replay gets it, and the place that its sender learns."""

import dataclasses
import json
from typing import Any, NamedTuple


class Stored(NamedTuple):
    """Where a sent message is. Both fields are -1 if the broker has stored it, but no longer knew its place at a repeat."""

    partition: int
    offset: int


@dataclasses.dataclass(slots=True, kw_only=True)
class Message:
    """A stored message. To test a handler, make one with `Message(payload=b"…")`."""

    payload: bytes
    """The bytes that were sent. Only a tombstone has none."""
    key: bytes | None = None
    headers: dict[str, Any] = dataclasses.field(default_factory=dict)
    """A value is a `str`, or `bytes` if it is not UTF-8. Other clients can also send `None`, or a list of values."""
    topic: str = ""
    partition: int = 0
    offset: int = 0
    timestamp: int = 0
    """The commit time, in Unix seconds."""
    deliveries: int = 0
    """How often the group has got the message, this time included. It is 0 in a replay."""
    is_tombstone: bool = False
    """True if the message deletes its key from a compacted topic."""

    def json(self) -> Any:
        """Parses the payload. Raises `ValueError` if it is not JSON."""
        return json.loads(self.payload)
