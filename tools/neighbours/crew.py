"""Producers and workers that behave as careful users do, and write down what happens to each job."""

import collections
import contextlib
import functools
import itertools
import secrets
import threading
from collections.abc import Callable, Iterator

from callers import V1, Caller, Job, LeaseGone, Retry, Sqs
from deployment import Deployment
from proxies import Route
from rig import Failure, wait_until

CALLERS: dict[str, Callable[[Deployment, Route, str], Caller]] = {"plain": V1, "ordered": V1, "standard": Sqs, "fifo.fifo": Sqs}
DEAD_LETTER_TOPICS = ("dead", "dead.fifo")
WORK_SECONDS = 0.3


class Stopped(Exception):
    """The crew was stopped while it repeated a request."""


class Crew:
    """One producer of a queue, which takes the routes in turn, and one worker for each route."""

    def __init__(self, deployment: Deployment, routes: list[Route], queue: str, *, job_bytes: int, pause: float) -> None:
        """The producer waits for `pause` seconds after each job."""
        self.routes, self.queue, self.job_bytes, self.pause = routes, queue, job_bytes, pause
        self.deployment = deployment
        # The ids of accepted jobs, the routes on which each job was done, and the jobs whose ack has ended.
        self.accepted, self.done, self.acked = set[str](), collections.defaultdict[str, list[str]](list), set[str]()
        # What must never happen, and the requests that had to be repeated.
        self.faults, self.retries = list[str](), list[tuple[Route, str]]()
        # While `holds`, each worker puts one job aside.
        self.holds, self.held, self.lock = False, dict[Route, Job](), threading.Lock()
        self.has_enough, self.is_stopped = threading.Event(), threading.Event()
        self.producer = threading.Thread(target=self.produce, daemon=True)

    def caller(self, route: Route) -> Caller:
        return CALLERS[self.queue](self.deployment, route, self.queue)

    def start(self, lease_seconds: int) -> None:
        self.caller(self.routes[0]).create(lease_seconds)
        self.producer.start()
        for route in self.routes:
            threading.Thread(target=self.work, args=(route,), daemon=True).start()

    def stop(self) -> None:
        self.has_enough.set()
        self.is_stopped.set()

    @contextlib.contextmanager
    def noting_faults(self, route: Route, what: str) -> Iterator[None]:
        try:
            yield
        except Stopped:
            pass
        except Exception as error:  # noqa: BLE001
            self.faults.append(f"{self.queue}, {route.name}: {what}: {error if isinstance(error, Failure) else repr(error)}")
            self.is_stopped.wait(0.5)

    def insist[Answer](self, route: Route, request: Callable[[], Answer]) -> Answer:
        """Repeats a request until it gets an answer."""
        while True:
            try:
                return request()
            except Retry as error:
                self.retries.append((route, f"{self.queue}, {route.name}: {error}"))
            if self.is_stopped.wait(0.5):
                raise Stopped

    def produce(self) -> None:
        callers = [(route, self.caller(route)) for route in self.routes]
        for number, (route, caller) in enumerate(itertools.cycle(callers)):
            with self.noting_faults(route, f"send of job {number}"):
                self.accepted.add(self.insist(route, functools.partial(caller.send, number, secrets.token_hex(self.job_bytes // 2))))
            if self.has_enough.wait(self.pause):
                return

    def work(self, route: Route) -> None:
        caller = self.caller(route)
        while not self.is_stopped.is_set():
            with self.noting_faults(route, "receive"):
                if job := self.insist(route, caller.receive):
                    with self.lock:
                        self.done[job.id].append(route.name)
                        if self.holds and self.held.setdefault(route, job) is job:
                            continue
                    self.is_stopped.wait(WORK_SECONDS)
                    self.ack(route, caller, job)

    def ack(self, route: Route, caller: Caller, job: Job) -> None:
        tries = 0

        def request() -> None:
            nonlocal tries
            tries += 1
            caller.ack(job)

        with self.noting_faults(route, f"ack of job {job.id}"):
            try:
                self.insist(route, request)
            except LeaseGone:
                # An earlier try may have worked. If it has not, the job stays in its queue or becomes a dead letter.
                if tries == 1:
                    raise
        self.acked.add(job.id)

    def ack_held(self) -> None:
        with self.lock:
            held, self.held, self.holds = self.held, {}, False
        for route, job in held.items():
            self.ack(route, self.caller(route), job)

    def not_done_once(self) -> list[str]:
        with self.lock:
            never = [f"{self.queue}: job {job} was never done" for job in sorted(self.accepted - self.done.keys())]
            return never + [f"{self.queue}: job {job} was done through {routes}" for job, routes in self.done.items() if len(routes) > 1]


def start_crews(deployment: Deployment, routes: list[Route], *, job_bytes: int, pause: float, lease_seconds: int) -> list[Crew]:
    """Creates one queue of each kind, and starts their crews."""
    for name in DEAD_LETTER_TOPICS:
        deployment.nodes[0].call("POST", "/v1/topics", {"name": name, "partitions": 1, "ordered": name.endswith(".fifo")})
    crews = [Crew(deployment, routes, queue, job_bytes=job_bytes, pause=pause) for queue in CALLERS]
    for crew in crews:
        crew.start(lease_seconds)
    return crews


def wait_for_jobs(crews: list[Crew], count: int, or_until: Callable[[], bool] = lambda: False) -> None:
    """Waits until each crew has done `count` more jobs."""
    goals = {crew: len(crew.acked) + count for crew in crews}
    name = crews[0].deployment.name
    wait_until(f"each queue of {name} gets jobs done", lambda: or_until() or all(len(crew.acked) >= goal for crew, goal in goals.items()))
