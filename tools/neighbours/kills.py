"""10,000 jobs, some longer than their lease, while workers and the broker get SIGKILL. Each is done, and stored once."""

import collections
import contextlib
import json
import threading

from narad._binary import _BATCH_HEAD, _read_key_and_headers, _read_sized
from relay import Answer, Relay, Request
from rig import Failure, require, wait_until
from stage import Stage
from verdicts import Verdicts, say

TOPIC = "jobs"
JOBS, KEYS = 10_000, 100
LEASE_MS, LONG_EVERY, LONG_MS = 2000, 251, 3000
LONG_JOBS = range(0, JOBS, LONG_EVERY)
# How many jobs the producer stores at least before each kill.
STRETCH = 1200


def jobs_of(request: Request) -> set[int]:
    """Returns the jobs in a binary batch. None has a partition or a time."""
    jobs, at = set[int](), _BATCH_HEAD.size
    while at < len(request.body):
        at = _read_key_and_headers(request.body, at)[2]
        payload, at = _read_sized(request.body, at)
        jobs.add(json.loads(payload or b"")["id"])
    return jobs


class Gate:
    """Passes the producer's batches to the proxies, one at a time. After each stretch, it holds a 202, and later loses it."""

    def __init__(self, ports: list[int]) -> None:
        self.relay = Relay(*ports)
        self.relay.answer = self.answer
        self.one_at_a_time, self.may_go_on = threading.Lock(), threading.Event()
        # The jobs that were stored before this stretch, and in it.
        self.old, self.new = set[int](), set[int]()
        self.is_holding, self.is_open = False, False
        self.lost_answers = self.failures = 0

    def answer(self, request: Request) -> Answer | None:
        with self.one_at_a_time:
            answer = self.relay.forward(request)
            if not answer or answer.status >= 500:
                self.failures += 1
            if not answer or answer.status != 202:
                return answer
            jobs = jobs_of(request) - self.old
            self.new |= jobs
            # The job behind a long one shows when that runs.
            has_witness = any(job - KEYS in LONG_JOBS and job - KEYS in self.new for job in jobs)
            if self.is_open or len(self.new) < STRETCH or not has_witness:
                return answer
            self.is_holding = True
            self.may_go_on.wait()
            self.may_go_on.clear()
            self.lost_answers += 1
            return None

    def lose_answer(self, *, is_last: bool) -> None:
        self.old, self.new = self.old | self.new, set()
        self.is_holding, self.is_open = False, is_last
        self.may_go_on.set()


class Kills:
    def __init__(self, stage: Stage, verdicts: Verdicts) -> None:
        self.stage, self.verdicts, self.gate = stage, verdicts, Gate(stage.ports)
        stage.call("POST", "topics", {"name": TOPIC, "visibility_timeout_ms": LEASE_MS})
        self.workers = [stage.worker(TOPIC, url) for url in stage.urls]
        self.producer = stage.start("produce", self.gate.relay.url, TOPIC, JOBS, LONG_EVERY, LONG_MS, PACE_MS="10")

    def run(self) -> None:
        try:
            hit = self.kill("the workers", workers=True, broker=False)
            # Before the broker's kill, which can lower the count of deliveries.
            with self.verdicts.check(f"{self.stage.name}: the {len(hit)} long jobs that the killed workers held come again"):
                wait_until("they are done", lambda: hit <= self.stage.done(TOPIC).keys())
                done = self.stage.done(TOPIC)
                require(all(done[job][0] > 1 for job in hit), f"none is done in its first delivery: {[done[job] for job in hit]}")
            self.gate.lose_answer(is_last=False)
            self.kill("the broker", workers=False, broker=True)
            self.restart_broker(is_last=False)
            self.kill("the workers and the broker", workers=True, broker=True)
            self.restart_broker(is_last=True)
            self.judge()
        finally:
            self.gate.lose_answer(is_last=True)
            self.gate.relay.end()

    def in_flight(self) -> set[int]:
        """Returns new long jobs that a worker holds. Each is not done, but the next job of its key is, which lies behind it."""
        done = self.stage.done(TOPIC)
        return {job for job in LONG_JOBS if job in self.gate.new and job not in done and job + KEYS in done}

    def kill(self, whom: str, *, workers: bool, broker: bool) -> set[int]:
        """Kills while a stored batch has no answer and long jobs run. Returns these jobs."""
        wait_until("a stored batch waits for its answer", lambda: self.gate.is_holding or self.producer.status() is not None)
        require(self.gate.is_holding, f"the producer still runs: {self.producer.log.read_text()[-500:]}")
        wait_until("a long job runs", self.in_flight)
        require(all(worker.status() is None for worker in self.workers), "no worker has ended by itself")
        for process in [*(self.workers if workers else []), *([self.stage.broker] if broker else [])]:
            process.end()
        hit = self.in_flight()
        what = f"{self.stage.name}: SIGKILL for {whom} hits {len(hit)} long jobs, and a batch that is stored but not answered"
        self.verdicts.add(what, [] if hit else ["the jobs have ended before the kill"])
        if workers:
            self.workers = [self.stage.worker(TOPIC, url) for url in self.stage.urls]
        return hit

    def restart_broker(self, *, is_last: bool) -> None:
        """The producer first learns from a proxy that the broker is away."""
        before = self.gate.failures
        self.gate.lose_answer(is_last=is_last)
        wait_until("both proxies have answered the producer with an error", lambda: self.gate.failures >= before + 2)
        self.stage.start_broker()

    def judge(self) -> None:
        stage, name = self.stage, self.stage.name
        with self.verdicts.check(f"{name}: the producer has each of {JOBS} jobs accepted, through {self.gate.lost_answers} lost answers"):
            self.producer.require_success("the producer")
        with contextlib.suppress(Failure):
            wait_until("all jobs are acked", lambda: len(stage.done(TOPIC)) == JOBS and stage.total(TOPIC, "lag_messages") == 0, 60)
        with self.verdicts.check(f"{name}: the workers ack all jobs, and stop"):
            require(stage.total(TOPIC, "lag_messages") == 0, "the topic has no lag")
            for worker in self.workers:
                worker.stop()

        done = stage.done(TOPIC)
        self.verdicts.add(f"{name}: each job is done", [f"job {job} is not" for job in range(JOBS) if job not in done])
        say(f"{name}: {sum(len(times) > 1 for times in done.values())} jobs were done again, because a kill took their lease or ack")
        stored = [job["id"] for job in stage.replay(TOPIC, stage.urls[1])]
        counts = collections.Counter(stored)
        faults = [f"job {job} is stored {counts[job]} times" for job in range(JOBS) if counts[job] != 1]
        # The broker's own count, in case the client's replay hides a message.
        if (total := stage.total(TOPIC, "next_offset")) != JOBS:
            faults.insert(0, f"the topic has {total} messages")
        self.verdicts.add(f"{name}: no produce is stored twice", faults)
        by_key = {key: [job for job in stored if job % KEYS == key] for key in range(KEYS)}
        faults = [f"the key k{key} has {jobs}" for key, jobs in by_key.items() if jobs != sorted(jobs)]
        self.verdicts.add(f"{name}: the jobs of each key are stored in order", faults)
