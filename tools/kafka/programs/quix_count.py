"""Counts the records of `words` by key with Quix Streams. The argument is the broker's address."""

import sys
from typing import Any

from quixstreams import Application  # type: ignore[import-not-found]


def count(_value: object, state: Any) -> int:
    total: int = state.get("count", 0) + 1
    state.set("count", total)
    return total


app = Application(broker_address=sys.argv[1], consumer_group="counter", auto_offset_reset="earliest")
counts = app.dataframe(app.topic("words")).apply(count, stateful=True)
counts.update(lambda total, key, _time, _headers: print(f"counted {key.decode()} {total}"), metadata=True)
app.run()
