"""Counts the records of `words` by key in a table of Faust. The argument is the broker's address."""

import sys
from typing import Any

import faust  # type: ignore[import-not-found]

app = faust.App("counter", broker=f"kafka://{sys.argv[1]}", topic_partitions=3)
counts = app.Table("counts", default=int)


async def count(words: Any) -> None:
    async for event in words.events():
        key = event.key.decode()
        counts[key] += 1
        # The worker sends `sys.stdout` to its log.
        print(f"counted {key} {counts[key]}", file=sys.__stdout__)


app.agent(app.topic("words"))(count)
sys.argv[1:] = ["worker", "--without-web", "--loglevel=info"]
app.main()
