"""The worker of both forms: it takes messages, hands them to a pool, and decides what becomes of each lease.

A repeat is a message that was delivered before. It may have crashed a worker, and each crash uses up a delivery of all that the worker
holds. So a repeat begins only while the worker holds no more repeats than it has handlers, and it shares no batch with another message.
"""

import asyncio
import contextlib
import dataclasses
import datetime
import operator
import traceback
from collections.abc import Callable, Iterable
from typing import Literal

from ._errors import LONGEST_LEASE, Reject, Retry, check_range
from ._http import TRY_TIMEOUT, Http, Pauses, Query, Transient, log, now, topic_path
from ._leases import ACK, BATCH, UNTOUCHED, Job, Leases, Verb, fail, reject, retry
from ._pools import Call, Pool, Report, WrongHandler
from ._wire import milliseconds, read_messages, read_object, unix_ms

Start = Literal["earliest", "latest"] | datetime.datetime
# How long a consume waits, in seconds. A stop awaits its answer: behind a proxy, a cancelled consume can still lease messages.
POLL = 1.0
# Beside the running jobs, a worker takes those that it expects to begin within `AHEAD_SECONDS`, and at most `AHEAD_JOBS`.
AHEAD_SECONDS, AHEAD_JOBS = 0.1, 300
# Jobs that have not begun after so many seconds go back, for other workers.
STALE = 1.0
# How long a stop may take after the grace, to send the last outcomes.
LAST_OUTCOMES = 5.0


@dataclasses.dataclass(frozen=True)
class Options:
    """See `Client.worker`."""

    group: str | None
    start: Start | None
    concurrency: int
    lease: float | None
    backoff: float
    max_backoff: float
    grace: float
    size: int = 1

    def __post_init__(self) -> None:
        check_range("concurrency", self.concurrency, 1, 10_000)
        check_range("size", operator.index(self.size), 1, BATCH)
        check_range("lease", 1 if self.lease is None else self.lease, 1, LONGEST_LEASE)
        check_range("backoff", self.backoff, 0, LONGEST_LEASE)
        check_range("max_backoff", self.max_backoff, 0, LONGEST_LEASE)
        check_range("grace", self.grace, 0, LONGEST_LEASE)
        if self.start is not None and self.group is None:
            raise ValueError("start needs a group: the default group begins with the oldest message")


class Work:
    """Runs once. Any thread and any signal handler may call `stop`."""

    _pool: Pool

    def __init__(self, http: Http, topic: str, options: Options) -> None:
        self._http, self._topic, self._options = http, topic, options
        self.concurrency = options.concurrency
        self._group: Query = {} if options.group is None else {"group": options.group}
        self._query = dict(self._group)
        if options.start is not None:
            self._query["start"] = options.start if isinstance(options.start, str) else unix_ms("start", options.start)
        if options.lease is not None:
            self._query["visibility"] = milliseconds(options.lease)
        self._leases = Leases(http, topic, self._group, options.max_backoff)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stops = self._signals = 0
        self._failure: BaseException | None = None
        # The calls that the pool has, oldest first.
        self._in_pool = dict[Call, None]()
        # A moving average of the seconds that a handler takes.
        self._job_seconds: float | None = None
        self._most_ahead = 0
        # True if the last answer suggests that the next messages are repeats.
        self._expects_repeats = False
        self._changed = asyncio.Event()
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        self._stops += 1
        if self._loop:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._notice_stop)

    def on_signal(self) -> None:
        """The second signal ends the grace."""
        self._signals += 1
        self.stop()

    def _notice_stop(self) -> None:
        self._stopping.set()
        self._changed.set()

    def _fail(self, error: BaseException) -> None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        self._failure = self._failure or error
        self._notice_stop()

    def _watch(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()):
            self._fail(error)
        self._changed.set()

    async def run(self, make_pool: Callable[[Report], Pool]) -> None:
        if self._loop:
            raise RuntimeError("a worker runs only once")
        self._loop = asyncio.get_running_loop()
        if self._stops:
            return
        self._pool = make_pool(self._finished)
        lease = self._loop.create_future()
        taking = asyncio.create_task(self._keep_taking(lease))
        settling = asyncio.create_task(self._leases.keep_settling())
        tasks = [taking, settling, asyncio.create_task(self._keep_renewing(lease)), asyncio.create_task(self._keep_giving_back())]
        for task in tasks:
            task.add_done_callback(self._watch)
        try:
            await self._stopping.wait()
            await self._finish_running()
            # A consume that hangs, or a broker that is away, must not hold the stop up for long.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LAST_OUTCOMES):
                    await asyncio.wait([taking])
                    tasks.append(asyncio.create_task(self._leases.until(lambda: not self._leases.held)))
                    await asyncio.wait([tasks[-1], settling], return_when=asyncio.FIRST_COMPLETED)
            if self._leases.held:
                log.warning("the broker has not got the outcome of %d messages, which may come again", len(self._leases.held))
        finally:
            self._in_pool.clear()
            taking.cancel()
            try:
                await self._pool.close()
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
        if self._failure:
            raise self._failure

    async def _finish_running(self) -> None:
        self._give_back()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._options.grace):
                await self._until(lambda: not self._in_pool or self._signals > 1)
        if self._in_pool:
            log.warning("%d handlers have not finished in time, and their messages come again", len(self._in_pool))
        unfinished = [job for call in self._in_pool for job in call]
        self._in_pool.clear()
        # No other worker gets a message while its handler cleans up.
        await self._pool.close()
        self._settle(unfinished, retry(0))

    def _settle(self, jobs: Iterable[Job], verb: Verb) -> None:
        for job in jobs:
            self._leases.settle(job, verb)

    async def _until(self, holds: Callable[[], object]) -> None:
        while not holds():
            self._changed.clear()
            await self._changed.wait()

    async def _get(self, path: str, query: Query, success: tuple[int, ...] = (200,)) -> bytes:
        """Repeats a request until it has an answer. Returns nothing if the worker stops first."""
        pauses = Pauses()
        while not self._stopping.is_set():
            try:
                return await self._http.once("GET", path, query, None, success=success, timeout=TRY_TIMEOUT)
            except Transient as failure:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._stopping.wait(), pauses.after(failure))
        return b""

    async def _keep_renewing(self, lease: asyncio.Future[float]) -> None:
        await self._leases.keep_renewing(await lease)

    async def _keep_taking(self, lease: asyncio.Future[float]) -> None:
        if described := await self._get(topic_path(self._topic), {"partition": 0}):
            topic = read_object(described, "visibility_timeout_ms")
            lease.set_result(self._options.lease or topic["visibility_timeout_ms"] / 1000)
            # With only one delivery, a crash would make a dead letter of each job that was taken ahead.
            self._most_ahead = 0 if topic.get("max_deliveries") == 1 else AHEAD_JOBS
        path = topic_path(self._topic, "consume")
        while not self._stopping.is_set():
            asked_at = now()
            wanted = min(self._wanted(), self._room_for_repeats()) if self._expects_repeats else self._wanted()
            if answer := await self._get(path, {**self._query, "max": wanted, "wait": milliseconds(POLL)}, (200, 204)):
                await self._take(answer)
            else:
                self._expects_repeats = False
                # A broker with a short `http.max_consume_wait` answers at once.
                await asyncio.sleep(asked_at + POLL / 10 - now())
            await self._leases.until(lambda: not self._expects_repeats or self._room_for_repeats() > 0)
            await self._until(lambda: self._wanted() or self._stopping.is_set())

    def _wanted(self) -> int:
        """Returns how many messages to ask for now."""
        concurrency, size = self._options.concurrency, self._options.size
        most = self._most_ahead // size
        ahead = 0 if self._job_seconds is None else int(min(concurrency * AHEAD_SECONDS / max(self._job_seconds, 1e-6), most))
        room = (concurrency + ahead - len(self._in_pool)) * size
        # While all handlers have work, wait until a request is worth its cost.
        return min(room, BATCH // size * size) if room >= max(min(ahead * size // 2, BATCH), 1) else 0

    def _room_for_repeats(self) -> int:
        return self._options.concurrency - self._leases.repeats()

    async def _take(self, answer: bytes) -> None:
        taken_at = now()
        jobs = [Job(message, handle, taken_at) for message, handle in read_messages(self._topic, answer)[0]]
        repeats = [job for job in jobs if job.is_repeat]
        surplus = repeats[self._room_for_repeats() :] if repeats else []
        self._expects_repeats = bool(surplus) or len(repeats) == len(jobs)
        self._leases.held.update(jobs)
        self._settle(surplus, UNTOUCHED)
        await self._leases.until(lambda: self._leases.held.isdisjoint(surplus))
        jobs = [job for job in jobs if not job.is_decided]
        if self._stopping.is_set():
            self._settle(jobs, UNTOUCHED)
        else:
            calls = _calls(jobs, self._options.size)
            self._in_pool.update(dict.fromkeys(calls))
            self._pool.put(calls)

    def _backoff(self, deliveries: int) -> float:
        return min(self._options.backoff * 2.0 ** min(deliveries - 1, 64), self._options.max_backoff)

    async def _keep_giving_back(self) -> None:
        """Quick jobs make the worker take many. If slow ones follow, the others must not wait behind them."""
        while True:
            await asyncio.sleep(STALE / 2)
            waiting = list(self._in_pool)[self._options.concurrency :]
            if waiting and now() - waiting[0][0].taken_at >= STALE:
                self._job_seconds = None
                self._give_back()

    def _give_back(self) -> None:
        for call in self._pool.take_back():
            del self._in_pool[call]
            self._settle(call, UNTOUCHED)
        self._changed.set()

    def _finished(self, call: Call, error: BaseException | None, seconds: float) -> None:
        if call not in self._in_pool:
            return  # It has outlasted the grace.
        del self._in_pool[call]
        self._job_seconds = seconds if self._job_seconds is None else 0.9 * self._job_seconds + 0.1 * seconds
        self._changed.set()
        if error is None:
            self._settle(call, ACK)
        elif isinstance(error, Retry):
            self._settle(call, retry(error.after))
        elif isinstance(error, Reject):
            # Of a batch, each message comes again alone, so that only the hopeless one is rejected.
            self._settle(call, reject(str(error)) if len(call) == 1 else fail(0, str(error)))
        elif isinstance(error, WrongHandler):
            self._settle(call, UNTOUCHED)
            self._fail(error)
        else:
            deliveries = call[0].message.deliveries
            backoff = self._backoff(deliveries)
            jobs = str(call[0]) if len(call) == 1 else f"{len(call)} messages from {call[0]} on"
            log.error("the handler has failed on %s, delivery %d; retry in %g s", jobs, deliveries, backoff, exc_info=error)
            self._settle(call, fail(backoff, "".join(traceback.format_exception_only(error)).strip()))


def _calls(jobs: list[Job], size: int) -> list[Call]:
    fresh = [job for job in jobs if not job.is_repeat]
    alone: list[Call] = [(job,) for job in jobs if job.is_repeat]
    return alone + [tuple(fresh[start : start + size]) for start in range(0, len(fresh), size)]
