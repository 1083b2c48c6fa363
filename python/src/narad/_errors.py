"""The exceptions that the client raises, and those that a handler raises. The class says what the caller should do."""

# The broker's limit for a lease and for the pause before a retry, in seconds.
LONGEST_LEASE = 12 * 3600


class NaradError(Exception):
    """The base of the client's errors. It is raised itself if the peer is no broker, or if its certificate is not trusted."""


class Refused(NaradError):
    """The broker has refused the request, and has changed nothing. Correct the request or the credentials."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(status, reason)
        self.status = status
        """The HTTP status, such as 404."""
        self.reason = reason
        """What the broker says is wrong."""

    def __str__(self) -> str:
        return f"{self.reason} (HTTP {self.status})"


class WrongOffset(Refused):
    """An append has expected another offset, and nothing is stored. Read what is new, and decide again."""

    def __init__(self, reason: str, next_offset: int) -> None:
        super().__init__(409, reason)
        self.args = (reason, next_offset)
        self.next_offset = next_offset
        """The offset at which the partition continues."""


class Unavailable(NaradError):
    """The broker was away or busy until the timeout, and has changed nothing. Try again later."""


class OutcomeUnknown(NaradError):
    """A request got no answer, and the broker may have carried it out. A message that you send again can be stored twice."""


class MessagesMissing(NaradError):
    """A replay has met offsets that are deleted or damaged. The same iterator can go on behind them."""

    def __init__(self, topic: str, partition: int, offset: int, next_offset: int) -> None:
        super().__init__(topic, partition, offset, next_offset)
        self.topic = topic
        self.partition = partition
        self.offset = offset
        """The first missing offset."""
        self.next_offset = next_offset
        """The offset after the last missing one."""

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}: the offsets {self.offset} to {self.next_offset - 1} are deleted or cannot be read"


class Reject(Exception):
    """Raise it in a handler to move the message to the dead-letter topic. The broker keeps the first 1024 bytes of `reason`."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)


class Retry(Exception):
    """Raise it in a handler to get the message again after `after` seconds, at most 12 hours."""

    def __init__(self, after: float) -> None:
        check_range("after", after, 0, LONGEST_LEASE)
        super().__init__(after)
        self.after = after


def check_range(name: str, value: float, least: float, most: float) -> None:
    if not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number, not {type(value).__name__}")
    if not least <= value <= most:
        raise ValueError(f"{name} must be from {least} to {most}, not {value}")
