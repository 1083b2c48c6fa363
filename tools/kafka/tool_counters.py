"""Checks of Quix Streams and Faust. Each runs a program that counts the records of `words` by key, and prints each new count."""

import collections
from collections.abc import Callable

from kafka_broker import Broker, require
from tool_installs import Installed
from tool_steps import Tool, compact_and_restart, offset_group, started

KEYS = [f"word-{number}" for number in range(12)]


def counts_by_key(broker: Broker, installed: Installed, changelog: str, is_ready: Callable[[Tool], bool]) -> None:
    topic = broker.create("words", partitions=3)
    written = collections.Counter[str]()

    def count(tool: Tool, keys: list[str]) -> None:
        """Writes a record of each key, and waits until the tool has counted and committed them."""
        tool.wait_until(f"{tool.name} is ready", lambda: is_ready(tool))
        for key in keys:
            broker.v1("POST", f"topics/{topic}/produce?key={key}", {})
        written.update(keys)

        def has_committed() -> bool:
            partitions = offset_group(broker, topic, "counter").get("partitions", [])
            return bool(sum(partition["offset"] for partition in partitions) == written.total())

        tool.wait_until(f"{tool.name} has committed {written.total()} records", has_committed)
        printed = {words[-2]: int(words[-1]) for words in map(str.split, tool.lines()) if words[-3:-2] == ["counted"]}
        require(printed == written, f"the counts are {dict(written)}: they are {printed}")

    with started(broker, "first", installed, broker.target.address) as first:
        count(first, KEYS)
        # Only some keys change, so the compaction leaves gaps between records.
        count(first, KEYS[::2])
        compact_and_restart(broker, changelog)
        count(first, KEYS[::3])
        first.stop()
    compact_and_restart(broker, changelog)
    # It has another folder, so only the changelog can tell it the counts.
    with started(broker, "second", installed, broker.target.address) as second:
        count(second, KEYS)


def quix(broker: Broker, installed: Installed) -> None:
    """Quix Streams counts by key through a restart. A new instance restores the counts from the compacted changelog."""
    # So it reads before it has heard of the restart, and must still be able to commit (KA-55).
    counts_by_key(broker, installed, "changelog__counter--words--default", is_ready=lambda _: True)


def faust(broker: Broker, installed: Installed) -> None:
    """Faust counts in a table through a restart. A new worker restores the table from the compacted changelog."""

    def is_ready(tool: Tool) -> bool:
        """Faust forgets its acks in each rebalance, and then reads before it seeks. It would count records of that time again."""
        has_joined = offset_group(broker, "words", "counter").get("members")
        events = [line for line in tool.lines() if "Revoking previously assigned" in line or "Worker ready" in line]
        return bool(has_joined and events and "Worker ready" in events[-1])

    counts_by_key(broker, installed, "counter-counts-changelog", is_ready)
