"""10,000 jobs, some longer than their lease, while workers and the broker get SIGKILL. Each is done, and stored once."""

import collections
import contextlib
import json
import threading

from relay import Answer, Relay, Request
from rig import Failure, require, wait_until
from stage import Stage
from verdicts import Verdicts, say

TOPIC = "jobs"
JOBS, KEYS = 10_000, 100
LEASE_MS, LONG_EVERY, LONG_MS = 2000, 500, 3000
# How many jobs the producer stores before each kill. Its last batch can add up to 1,000.
STRETCH = 1500


class Gate:
    """Passes the producer's requests to the proxies in turn. At a mark, it holds the answers to stored batches, and then loses them."""

    def __init__(self, ports: list[int]) -> None:
        self.relay = Relay(*ports)
        self.relay.answer = self.answer
        self.changed = threading.Condition()
        self.accepted, self.mark = 0, STRETCH
        # The batches whose 202 is held now, and all that have lost it.
        self.held, self.lost = list[Request](), list[Request]()

    def answer(self, request: Request) -> Answer | None:
        answer = self.relay.forward(request)
        if not answer or answer.status != 202:
            return answer
        with self.changed:
            if not any(request.body == other.body for other in self.lost):
                self.accepted += json.loads(answer.body)["accepted"]
            if self.accepted < self.mark:
                return answer
            self.held.append(request)
            self.changed.wait()
        return None

    def lose_answers(self, *, is_last: bool) -> None:
        with self.changed:
            self.mark = 100 * JOBS if is_last else self.accepted + STRETCH
            self.lost, self.held = self.lost + self.held, []
            self.changed.notify_all()


class Kills:
    def __init__(self, stage: Stage, verdicts: Verdicts) -> None:
        self.stage, self.verdicts, self.gate = stage, verdicts, Gate(stage.ports)
        # With the default, a long job would stop its partition after 1,024 later ones.
        stage.call("POST", "topics", {"name": TOPIC, "visibility_timeout_ms": LEASE_MS, "max_acked_ahead_per_partition": JOBS})
        self.workers = [stage.worker(TOPIC, url) for url in stage.urls]
        self.producer = stage.start("produce", self.gate.relay.url, TOPIC, JOBS, LONG_EVERY, LONG_MS, PACE_MS="10")
        # No job from this one on was stored at the last kill.
        self.first_new = 0

    def run(self) -> None:
        try:
            hit = self.kill("the workers", workers=True, broker=False)
            # Before the broker's kill, which can lower the count of deliveries.
            with self.verdicts.check(f"{self.stage.name}: the {len(hit)} long jobs that the killed workers held come again"):
                wait_until("they are done", lambda: hit <= self.stage.done(TOPIC).keys())
                done = self.stage.done(TOPIC)
                require(all(done[job][0] > 1 for job in hit), f"none is done in its first delivery: {[done[job] for job in hit]}")
            self.gate.lose_answers(is_last=False)
            self.kill("the broker", workers=False, broker=True)
            self.restart_broker(is_last=False)
            self.kill("the workers and the broker", workers=True, broker=True)
            self.restart_broker(is_last=True)
            self.judge()
        finally:
            self.gate.lose_answers(is_last=True)
            self.gate.relay.end()

    def in_flight(self) -> set[int]:
        """Returns new long jobs that a worker holds. Each is not done, but the next job of its key is, which lies behind it."""
        done = self.stage.done(TOPIC)
        return {job for job in range(0, JOBS, LONG_EVERY) if job >= self.first_new and job not in done and job + KEYS in done}

    def kill(self, whom: str, *, workers: bool, broker: bool) -> set[int]:
        """Kills while a stored batch has no answer and long jobs run. Returns these jobs."""
        wait_until("a stored batch waits for its answer", lambda: self.gate.held or self.producer.status() is not None)
        require(self.gate.held, f"the producer still runs: {self.producer.log.read_text()[-500:]}")
        wait_until("a long job runs", self.in_flight)
        require(all(worker.status() is None for worker in self.workers), "no worker has ended by itself")
        for process in [*(self.workers if workers else []), *([self.stage.broker] if broker else [])]:
            process.end()
        hit, self.first_new = self.in_flight(), self.gate.accepted
        what = f"{self.stage.name}: SIGKILL for {whom} hits {len(hit)} long jobs, and a batch that is stored but not answered"
        self.verdicts.add(what, [] if hit else ["the jobs have ended before the kill"])
        if workers:
            self.workers = [self.stage.worker(TOPIC, url) for url in self.stage.urls]
        return hit

    def restart_broker(self, *, is_last: bool) -> None:
        """The producer first learns from a proxy that the broker is away."""
        before = len(self.gate.relay.requests)
        self.gate.lose_answers(is_last=is_last)
        wait_until("the producer tries twice more", lambda: len(self.gate.relay.requests) >= before + 2)
        self.stage.start_broker()

    def judge(self) -> None:
        stage, name = self.stage, self.stage.name
        with self.verdicts.check(f"{name}: the producer has each of {JOBS} jobs accepted, through {len(self.gate.lost)} lost answers"):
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
