"""What a behaviour of a client needs: a broker with security on behind both proxies, and the client's program `jobs`."""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

from brokers import Broker, refuse_panics, request
from proxies import Proxies
from rig import Failure, Process, Rig, require, wait_until

CONCURRENCY = 16


class Program(Process):
    def status(self) -> int | None:
        """Returns its exit status, or `None` while it runs."""
        return self.child.poll() if self.child else None

    def require_success(self, what: str) -> None:
        wait_until(f"{what} ends", lambda: self.status() is not None)
        require(self.status() == 0, f"{what} ends with status 0, not {self.status()}: {self.log.read_text()[-500:]}")

    def stop(self) -> None:
        self.send(signal.SIGTERM)
        self.require_success(f"{self.name}, after SIGTERM,")


class Stage:
    """`command` starts the program `jobs` of a client. python/tests/jobs_program.py describes its arguments."""

    is_cluster = False

    def __init__(self, rig: Rig, name: str, command: list[str]) -> None:
        self.name, self.command, self.root = name, command, rig.root / name
        self.root.mkdir()
        self.broker = Broker(self.root, rig.narad, security=True)
        self.nodes = [self.broker]
        self.proxies = Proxies(rig, self)
        # The ports of HAProxy and nginx.
        self.ports = [self.proxies.of_haproxy[0].port, self.proxies.of_nginx[0].port]
        self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        self.processes: list[Process] = [self.broker]
        self.rig, self.token = rig, ""
        rig.all.append(self.broker)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            self.start_broker()
            self.token = self.broker.admin("user", "token", "add", "admin").strip()
            self.proxies.start()
            yield
        finally:
            self.proxies.end()
            for process in self.processes:
                process.end()
        refuse_panics(self.broker)

    def start_broker(self) -> None:
        self.broker.start()
        self.broker.wait_until_ready()

    def call(self, method: str, path: str, body: object = None) -> Any:
        return request(self.broker.port, method, f"/v1/{path}", body, {"Authorization": f"Bearer {self.token}"})

    def fill(self, topic: str, jobs: list[dict[str, object]], **settings: object) -> None:
        """Creates a topic with one partition, and sends it the jobs."""
        self.call("POST", "topics", {"name": topic, "partitions": 1, **settings})
        self.call("POST", f"topics/{topic}/produce/batch", {"messages": [{"payload": job} for job in jobs]})

    def total(self, topic: str, field: str) -> int:
        return sum(partition[field] for partition in self.call("GET", f"topics/{topic}")["partition_stats"])

    def start(self, *arguments: object, **env: str) -> Program:
        name = f"{arguments[0]}-{len(self.processes)}-{arguments[2]}"
        program = Program(self.root, name, [*self.command, *map(str, arguments)], {"NARAD_TOKEN": self.token, **env})
        self.processes.append(program)
        self.rig.all.append(program)
        program.start()
        return program

    def worker(self, topic: str, url: str, concurrency: int = CONCURRENCY) -> Program:
        return self.start("work", url, topic, concurrency, self.root / f"{topic}.done")

    def done(self, topic: str) -> dict[int, list[int]]:
        """Returns each job that a handler has finished, with the `deliveries` that it had each time."""
        jobs, file = dict[int, list[int]](), self.root / f"{topic}.done"
        for line in file.read_text().split("\n")[:-1] if file.exists() else []:
            job, deliveries = map(int, line.split())
            jobs.setdefault(job, []).append(deliveries)
        return jobs

    def replay(self, topic: str, url: str) -> list[Any]:
        env = {"PATH": os.environ["PATH"], "NARAD_TOKEN": self.token}
        ran = subprocess.run([*self.command, "replay", url, topic], env=env, capture_output=True, text=True, timeout=120, check=False)
        if ran.returncode:
            raise Failure(f"the replay of {topic} has failed: {ran.stderr[-500:]}")
        return [json.loads(line) for line in ran.stdout.splitlines()]
