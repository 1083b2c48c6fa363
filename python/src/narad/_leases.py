"""The leases that a worker holds. They are renewed until the broker has their outcome, and both happen in batches."""

import asyncio
import dataclasses
from collections.abc import Callable

from ._errors import NaradError
from ._http import TRY_TIMEOUT, Http, Pauses, Query, Transient, is_transient, json_body, log, now, topic_path
from ._message import Message
from ._wire import milliseconds, read_results

# What to do with a lease, as the query of a request.
Verb = tuple[tuple[str, str], ...]
ACK: Verb = ()
RENEW: Verb = (("extend", "true"),)
UNTOUCHED: Verb = (("extend", "0"), ("untouched", "true"))
# The broker's limits for a request.
BATCH = 100
REASON_BYTES = 1024
# In seconds: how long new outcomes gather behind a request in flight, and when a first try counts as hung.
GATHER, FIRST_SETTLE_TIMEOUT = 0.1, 5.0


def retry(seconds: float) -> Verb:
    return (("extend", "0"), ("retry_after", milliseconds(seconds)))


def fail(seconds: float, reason: str) -> Verb:
    """Like `retry`. After the last delivery, the message becomes a dead letter with this reason."""
    return (*retry(seconds), ("reason", _shortened(reason)))


def reject(reason: str) -> Verb:
    return (("reject", "true"), ("reason", _shortened(reason) or "rejected"))


def _shortened(reason: str) -> str:
    return reason.encode(errors="replace")[:REASON_BYTES].decode(errors="ignore")


@dataclasses.dataclass(slots=True, eq=False)
class Job:
    """A leased message."""

    message: Message
    handle: str
    taken_at: float
    is_lost: bool = False
    is_decided: bool = False

    @property
    def is_repeat(self) -> bool:
        return self.message.deliveries > 1

    def __str__(self) -> str:
        return f"{self.message.topic}/{self.message.partition} offset {self.message.offset}"


class Leases:
    """`keep_renewing` and `keep_settling` run as tasks. They outlive refusals: the next consume reports a lasting cause."""

    def __init__(self, http: Http, topic: str, group: Query, max_backoff: float) -> None:
        self._http, self._path, self._group = http, topic_path(topic, "ack"), group
        self._max_backoff = max_backoff
        self.held = set[Job]()
        self._outcomes = dict[Verb, list[Job]]()
        self._has_outcomes = asyncio.Event()
        self._has_released = asyncio.Event()

    def settle(self, job: Job, verb: Verb) -> None:
        """Notes the outcome of a job. Only the first one counts."""
        if not job.is_decided and not job.is_lost:
            self._note(job, verb)
        job.is_decided = True

    def _note(self, job: Job, verb: Verb) -> None:
        self._outcomes.setdefault(verb, []).append(job)
        self._has_outcomes.set()

    def _release(self, job: Job) -> None:
        self.held.discard(job)
        self._has_released.set()

    def repeats(self) -> int:
        """Returns how many leases are those of messages that were delivered before."""
        return sum(job.is_repeat for job in self.held)

    async def until(self, holds: Callable[[], object]) -> None:
        """Waits until so many leases have ended that the condition holds."""
        while not holds():
            self._has_released.clear()
            await self._has_released.wait()

    async def keep_renewing(self, seconds: float) -> None:
        """Renews all leases three times in their length. A round that hangs does not delay the next one."""
        async with asyncio.TaskGroup() as rounds:
            while True:
                await asyncio.sleep(seconds / 3)
                for batch in _batches(list(self.held)):
                    rounds.create_task(self._renew(batch, seconds))

    async def _renew(self, jobs: list[Job], seconds: float) -> None:
        next_round, pauses = now() + seconds / 3, Pauses()
        while jobs and now() < next_round:
            jobs, failure = await self._send(RENEW, jobs, min(seconds, TRY_TIMEOUT))
            if failure:
                await asyncio.sleep(pauses.after(failure))

    async def keep_settling(self) -> None:
        """Each request is repeated in a task of its own, so one that hangs or fails delays only its jobs."""
        async with asyncio.TaskGroup() as requests:
            while True:
                await self._has_outcomes.wait()
                self._has_outcomes.clear()
                outcomes, self._outcomes = self._outcomes, {}
                begun = [requests.create_task(self._settle(verb, batch)) for verb, jobs in outcomes.items() for batch in _batches(jobs)]
                await asyncio.wait(begun, timeout=GATHER)

    async def _settle(self, verb: Verb, jobs: list[Job]) -> None:
        pauses = Pauses()
        jobs, failure = await self._send(verb, jobs, FIRST_SETTLE_TIMEOUT)
        while failure:
            await asyncio.sleep(pauses.after(failure))
            jobs, failure = await self._send(verb, jobs, TRY_TIMEOUT)

    async def _send(self, verb: Verb, jobs: list[Job], timeout: float) -> tuple[list[Job], Transient | None]:
        """Sends one request. Returns the jobs that need another, and why."""
        body = json_body({"receipt_handles": [job.handle for job in jobs]})
        try:
            answer = await self._http.once("POST", self._path, {**self._group, **dict(verb)}, body, timeout=timeout)
            results = read_results(answer, len(jobs))
        except Transient as transient:
            return jobs, transient
        except NaradError as error:
            self._refused(verb, jobs, str(error))
            return [], None
        again, lost, failure = list[Job](), list[Job](), None
        for job, result in zip(jobs, results, strict=True):
            status = result["status"]
            if status == 204:
                if verb is not RENEW:
                    self._release(job)
            elif status == 410:
                # A renewal can cross the job's own outcome.
                if verb is not RENEW or not job.is_decided:
                    job.is_lost = True
                    self._release(job)
                    lost.append(job)
            elif status == 409 and "reject" in dict(verb):
                log.error("%s cannot be rejected, and comes again in %g s: %s", job, self._max_backoff, result["error"])
                self._note(job, retry(self._max_backoff))
            elif is_transient(status):
                again.append(job)
                failure = Transient(f"{job}: HTTP {status}: {result['error']}", may_be_done=True)
            else:
                self._refused(verb, [job], f"{result['error']} (HTTP {status})")
        if lost:
            log.warning("%d leases are gone, and their messages may come again; the first is that of %s", len(lost), lost[0])
        return again, failure

    def _refused(self, verb: Verb, jobs: list[Job], cause: str) -> None:
        """The next round repeats a renewal. After any other refusal, the lease expires."""
        log.error("%d leases cannot be %s: %s", len(jobs), "renewed" if verb is RENEW else "settled, and will expire", cause)
        if verb is not RENEW:
            for job in jobs:
                self._release(job)


def _batches(jobs: list[Job]) -> list[list[Job]]:
    return [jobs[start : start + BATCH] for start in range(0, len(jobs), BATCH)]
