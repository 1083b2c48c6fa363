"""Presses keys in kaskade without a terminal, and reads its tables. The argument is the broker's address. `tool_programs.py` runs it."""

import asyncio
import contextlib
import pathlib
import sys
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from kaskade.admin import KaskadeAdmin  # type: ignore[import-not-found]

SETTINGS = {"bootstrap.servers": sys.argv[1]}


def write(keys: str) -> None:
    producer = Producer(SETTINGS)
    for key in keys:
        producer.produce("prices", "1", key, partition=0)
    assert producer.flush(60) == 0


class Console:
    def __init__(self, pilot: Any, member: Any) -> None:
        self.pilot, self.member = pilot, member

    def rows(self, name: str) -> list[list[str]]:
        tables = self.pilot.app.screen.query(f"#{name}-table")
        return [[str(cell) for cell in table.get_row_at(row)] for table in tables for row in range(table.row_count)]

    async def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        """The caller's deadline ends a wait that is in vain. The output then shows for what."""
        print(f"waiting until {what}")
        while not holds():
            await asyncio.to_thread(self.member.poll, 0.2)

    async def loads(self) -> None:
        await self.wait_until("the console has loaded", lambda: self.pilot.app.query_one("ListTopics").last_updated_at)
        await self.pilot.click("#topics-table")

    async def create(self) -> None:
        await self.loads()
        await self.pilot.press("n", *"prices")
        await self.pilot.click(self.pilot.app.screen.query("RadioButton").last())
        await self.pilot.press("ctrl+s")
        await self.wait_until("the topic is there", lambda: self.rows("topics"))

    async def shows(self, written: int) -> None:
        """The member of `billing` has committed offset 2."""
        end, lag = str(written), str(written - 2)
        row = ["prices", "1", "1", "1", "1", "1", f"≈{end}", f"≈{lag}"]
        await self.loads()
        while self.rows("topics") != [row]:
            print(f"the topics are {self.rows('topics')}, and not yet {row}")
            await asyncio.to_thread(self.member.poll, 1)
            await self.pilot.press("ctrl+r")
        await self.pilot.press("d")
        await self.wait_until("the details are open", lambda: self.rows("group-members"))
        print({name: self.rows(name) for name in ("partitions", "configurations", "groups", "group-offsets", "group-members")})
        assert [row[2:5] for row in self.rows("partitions")] == [["0", end, end]]
        assert ["cleanup.policy", "compact"] in self.rows("configurations")
        assert [[row[0], row[2].lower(), *row[3:]] for row in self.rows("groups")] == [["billing", "stable", "range", "1", "1", lag]]
        assert self.rows("group-offsets") == [["billing", "0", "2", end, lag]]
        assert [[row[0], row[1], row[4]] for row in self.rows("group-members")] == [["billing", "rdkafka", "[0]"]]
        await self.pilot.press("escape")


async def main() -> None:
    with contextlib.closing(Consumer({**SETTINGS, "group.id": "billing", "enable.auto.commit": False})) as member:
        async with KaskadeAdmin(SETTINGS).run_test(size=(160, 50)) as pilot:
            console = Console(pilot, member)
            await console.create()
            write("abcabc")
            member.subscribe(["prices"])
            await console.wait_until("the member has its partition", member.assignment)
            member.commit(offsets=[TopicPartition("prices", 0, 2)], asynchronous=False)
            await console.shows(written=6)

            pathlib.Path("ready").touch()
            await console.wait_until("the broker has restarted", pathlib.Path("restarted").exists)
        write("de")
        # The admin client of librdkafka 2.16 no longer reaches a coordinator after all brokers were down, even in its own mock cluster.
        async with KaskadeAdmin(SETTINGS).run_test(size=(160, 50)) as pilot:
            await Console(pilot, member).shows(written=8)


asyncio.run(main())
