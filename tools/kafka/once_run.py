"""Runs transactional programs through failures, and requires that each input gives exactly one output.

A program gets three arguments: a job, the addresses of the brokers, and a name for its transactional id, its group and its topic.

- The job `loop` copies each record of `words` in upper case, to the same partition of its topic. After each commit it aborts a
  transaction that writes `aborted` to the even partitions, and that sets the group back where the client can. Before a commit it waits
  while there is a file `hold`, and then makes the file `holding`. It ends at any error that its client does not handle.
- The job `read` prints `read PARTITION OFFSET VALUE` for each committed record of its topic. It ends when its position is at the end
  of each partition, which lies behind a marker or behind aborted records (TX-13).
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import http.client
import itertools
import os
import random
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from kafka_broker import Failure, Process, require, wait_until
from once_programs import Program
from once_sites import Site

PARTITIONS = 6
WORDS = ["apple", "cherry", "date", "fig", "grape", "kiwi", "lemon", "lime", "mango", "melon", "olive", "peach", "pear", "plum"]
# How long all programs may take for a step, in seconds.
TIMEOUT = 120
# The value at each partition and offset of a topic.
Records = dict[tuple[int, int], str]


@dataclasses.dataclass
class Application:
    program: Program
    process: Process
    # What a consumer of `/v1` has got from its topic, all along.
    leased: set[tuple[tuple[int, int], str]] = dataclasses.field(default_factory=set)
    restarts: int = 0

    @property
    def name(self) -> str:
        return self.program.name

    def supervise(self) -> None:
        if self.process.child and self.process.child.poll() is not None:
            if self.process.child.returncode != self.program.gives_up_with:
                raise RuntimeError(f"{self.name} has ended with status {self.process.child.returncode}")
            self.restarts += 1
            self.process.start()

    def kill(self) -> None:
        """Starts it again without its files. So Streams has a new transactional id, and the old transaction must time out."""
        self.process.end()
        shutil.rmtree(self.process.dir)
        self.process.start()


def records_of(messages: Any) -> Records:
    return {(one["partition"], one["offset"]): one["payload"] for one in messages}


def values_in(records: Records, partition: int) -> list[str]:
    return [value for place, value in sorted(records.items()) if place[0] == partition]


def require_equal(seen: list[Any], expected: list[Any], what: str) -> None:
    more, fewer = collections.Counter(seen) - collections.Counter(expected), collections.Counter(expected) - collections.Counter(seen)
    require(seen == expected, f"{what}: too many are {list(more)[:10]}, and missing are {list(fewer)[:10]}")


class Run:
    """The programs, with a producer of their input and a consumer of their output, which both use `/v1`."""

    def __init__(self, site: Site, programs: list[Program]) -> None:
        self.site, self.numbers, self.accepted = site, itertools.count(), 0
        self.applications = [Application(program, self.process(program, "loop")) for program in programs]
        self.has_enough, self.is_over = threading.Event(), threading.Event()
        self.pool = concurrent.futures.ThreadPoolExecutor()
        self.seed = os.environ.get("NARAD_SEED") or str(random.randrange(1 << 32))
        self.pauses, self.steps = random.Random(self.seed), 0

    def process(self, program: Program, job: str) -> Process:
        name = f"{program.name}-{job}"
        env = {"HOME": str(self.site.root / name), "LANG": "C.UTF-8", **program.env}
        return Process(self.site.root, name, [*program.command, job, self.site.addresses, program.name], env)

    def start(self) -> None:
        for topic in ["words", *(one.name for one in self.applications)]:
            self.site.v1("POST", "topics", {"name": topic, "partitions": PARTITIONS, "visibility_timeout_ms": 5000})
        for one in self.applications:
            one.process.start()
        self.feeder = self.pool.submit(self.repeat, self.feed, self.has_enough)
        self.consumer = self.pool.submit(self.repeat, self.lease, self.is_over)
        self.until_all_go_on()

    def repeat(self, work: Callable[[], None], stop: threading.Event) -> None:
        while not stop.wait(0.2):
            with contextlib.suppress(OSError, http.client.HTTPException, Failure):
                work()

    def feed(self) -> None:
        """Writes a line to each partition. A failed request is not repeated: the topic says in the end what the input was."""
        numbers = itertools.islice(self.numbers, PARTITIONS)
        lines = [{"payload": f"{number} {WORDS[number % len(WORDS)]}", "partition": number % PARTITIONS} for number in numbers]
        self.site.v1("POST", "topics/words/produce/batch", {"messages": lines})
        self.accepted += len(lines)

    def lease(self) -> None:
        for one in self.applications:
            if messages := (self.site.v1("GET", f"topics/{one.name}/consume?max=100") or {}).get("messages"):
                one.leased.update(records_of(messages).items())
                self.site.v1("POST", f"topics/{one.name}/ack", {"receipt_handles": [message["receipt_handle"] for message in messages]})

    def until(self, what: str, holds: Callable[[Application], object]) -> None:
        """Waits until `what` is true of each application."""
        late = self.applications

        def is_done() -> bool:
            nonlocal late
            for one in self.applications:
                one.supervise()
            for thread in concurrent.futures.wait([self.feeder, self.consumer], 0.1).done:
                thread.result()
            late = [one for one in late if not holds(one)]
            return not late

        try:
            wait_until(what, is_done, TIMEOUT)
        except Failure as failure:
            raise Failure(f"{failure}: {', '.join(one.name for one in late)}") from failure

    def until_all_go_on(self) -> None:
        count = self.accepted + 2 * PARTITIONS
        self.until("each program transforms new input", lambda one: len(one.leased) >= count)

    @contextlib.contextmanager
    def holding(self, applications: list[Application]) -> Iterator[None]:
        """Each of the applications has an open transaction during the block."""
        for one in applications:
            (one.process.dir / "holding").unlink(missing_ok=True)
            (one.process.dir / "hold").touch()
        self.until("the programs hold their transactions", lambda one: one not in applications or (one.process.dir / "holding").exists())
        yield
        for one in applications:
            (one.process.dir / "hold").unlink(missing_ok=True)

    def go_through(self, failure: Callable[[], None]) -> None:
        """Every other program waits before a commit, and the failure hits the rest at any point. They take turns."""
        self.steps += 1
        with self.holding(self.applications[self.steps % 2 :: 2]):
            time.sleep(self.pauses.uniform(0, 0.4))
            failure()
        self.until_all_go_on()

    def kill_the_applications(self) -> None:
        for one in self.applications:
            one.kill()

    def replay(self, topic: str) -> Records:
        records: Records = {}
        for partition in range(PARTITIONS):
            page = {"next_offset": 0}
            while (page := self.site.v1("GET", f"topics/{topic}/consume?partition={partition}&offset={page['next_offset']}&max=1000"))["messages"]:
                records |= records_of(page["messages"])
        return records

    def stats(self, topic: str, field: str) -> list[int]:
        return [stats[field] for stats in self.site.v1("GET", f"topics/{topic}")["partition_stats"]]

    def commits(self, group: str) -> list[int]:
        groups = self.site.v1("GET", "topics/words/groups")["offset_groups"]
        return [one["offset"] for found in groups if found["name"] == f"kafka:{group}" for one in found["partitions"]]

    def has_aborted_last(self, one: Application) -> bool:
        """Returns true if a marker, a record and another marker are hidden at the end of partition 0."""
        last = max((offset for (partition, offset), _ in one.leased if partition == 0), default=0)
        return one.program.counts or self.stats(one.name, "high_watermark")[0] > last + 3

    def finish(self) -> str:
        """Ends the input, and judges the output. Returns a summary."""
        self.has_enough.set()
        self.feeder.result()
        inputs, ends = self.replay("words"), self.stats("words", "high_watermark")
        self.until(f"/v1 has got {len(inputs)} outputs", lambda one: len(one.leased) >= len(inputs))
        self.until(f"the group has committed {ends}", lambda one: self.commits(one.name) == ends)
        self.until("the last transaction is aborted", self.has_aborted_last)
        self.until("/v1 has no lag", lambda one: not any(self.stats(one.name, "lag_messages")))
        list(self.pool.map(lambda one: self.judge(one, inputs), self.applications))
        restarts = "".join(f"; {one.name} gave up {one.restarts} times" for one in self.applications if one.restarts)
        return f"each of {len(inputs)} inputs has one output, through {self.steps} failures{restarts}"

    def judge(self, one: Application, inputs: Records) -> None:
        outputs = self.replay(one.name)
        if one.program.counts:
            totals = collections.Counter(line.split()[1] for line in inputs.values())
            counts = [f"{word} {count}" for word in sorted(totals) for count in range(1, totals[word] + 1)]
            by_word = sorted(outputs.values(), key=lambda line: line.split()[0])
            require_equal(by_word, counts, f"{one.name} has counted each word once")
        else:
            for partition in range(PARTITIONS):
                lines = [line.upper() for line in values_in(inputs, partition)]
                require_equal(values_in(outputs, partition), lines, f"{one.name} has copied partition {partition} once and in order")
        require_equal(sorted(one.leased), sorted(outputs.items()), f"/v1 has leased only the committed records of {one.name}")
        require_equal(sorted(self.read(one.program)), sorted(outputs.items()), f"{one.name} reads its committed records")
        require(self.commits(one.name) == self.stats("words", "high_watermark"), f"the aborted offsets of {one.name} do not count")

    def read(self, program: Program) -> list[tuple[tuple[int, int], str]]:
        reader = self.process(program, "read")
        reader.start()
        try:
            wait_until(f"{program.name} reaches the end of its topic", lambda: reader.child and reader.child.poll() is not None, TIMEOUT)
        finally:
            status = reader.end()
        require(status == 0, f"{reader.name} succeeds")
        lines = [line.split(" ", 3) for line in reader.log.read_text().splitlines() if line.startswith("read ")]
        return [((int(partition), int(offset)), value.strip('"')) for _, partition, offset, value in lines]


@contextlib.contextmanager
def running_on(site: Site, programs: list[Program]) -> Iterator[Run]:
    """Gives a run whose programs work, and kills them in the end. A failure gets the end of their output."""
    run = Run(site, programs)
    try:
        run.start()
        yield run
    except Exception as failure:
        report = [f"{failure} (NARAD_SEED={run.seed}, after {run.steps} failures)"]
        for log in sorted([*site.root.glob("*-loop.log"), *site.root.glob("*-read.log")]):
            lines = [line[:500] for line in log.read_text(errors="replace").splitlines() if not line.startswith("read ")]
            report += [f"{log.name} ends with:", *lines[-15:]]
        raise Failure("\n".join(report)) from failure
    finally:
        run.has_enough.set()
        run.is_over.set()
        for one in run.applications:
            one.process.end()
        run.pool.shutdown()
