"""Prints the instructions of a broker for one produce, consume and ack over HTTP: `python3 .ci/instructions.py NARAD`.

The count must not depend on the speed or the load of the machine. So this shuts out what does:

- The start. callgrind writes its count at each `accept4`, so a new connection ends a run, and one process makes all runs. The
  result is the difference between a run with one message and a run with none.
- Races. The next request is sent only when all threads of the broker sleep. So the consumer always waits before its message comes.
- The number of cores. The broker gets one.
- Timers, and work that happens once in many messages. They only add instructions, so each function counts with its cheapest run.
"""

import collections
import functools
import http.client
import json
import operator
import os
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

ROUNDS = 14
SECONDS_AT_MOST = 600
SETTINGS = {
    "NARAD_STORAGE_CONSUMER_OFFSET_COMMIT_INTERVAL_MS": "60000",
}
TOPIC = "/v1/topics/counted"
PAYLOAD = json.dumps({"text": "x" * 244})

# The instructions of each function, without those of the functions that it calls.
Costs = collections.Counter[str]


def costs_of(dump: str) -> Costs:
    """Reads a file of callgrind."""
    costs, function, is_call = Costs(), "", False
    for line in dump.splitlines():
        if line.startswith("fn="):
            function = line
        elif line[:1].isdigit() and not is_call:
            costs[function] += int(line.split()[1])
        is_call = line.startswith("calls=")
    return costs


def cheapest(runs: list[Costs]) -> int:
    return functools.reduce(operator.and_, runs).total()


class Broker:
    """A broker under callgrind, with a producer and a consumer."""

    def __init__(self, process: subprocess.Popen[bytes], scratch: pathlib.Path) -> None:
        self.process, self.scratch = process, scratch
        self.deadline = time.monotonic() + SECONDS_AT_MOST
        while not (found := re.search(r"127\.0\.0\.1:([1-9]\d*)", self.output())):
            self.pause()
        self.port = int(found[1])
        self.producer = http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS_AT_MOST)
        self.consumer = http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS_AT_MOST)
        while self.ask(self.producer, "GET", "/readyz", "", 200, 503)[0] != 200:
            self.pause()
        topic = {"name": "counted", "partitions": 1, "visibility_timeout_ms": 3_600_000}
        self.ask(self.producer, "POST", "/v1/topics", json.dumps(topic), 201)

    def output(self) -> str:
        return (self.scratch / "output").read_text(errors="replace")

    def pause(self) -> None:
        time.sleep(0.01)
        if self.process.poll() is not None or time.monotonic() > self.deadline:
            sys.exit(f"the broker has ended or hangs:\n{self.output()}")

    def ask(self, client: http.client.HTTPConnection, method: str, path: str, body: str, *expected: int) -> tuple[int, Any]:
        # One write, so that the broker never finds a head without its body.
        head = f"{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n"
        client.send((head + body).encode())
        return self.answer(client, *expected)

    def answer(self, client: http.client.HTTPConnection, *expected: int) -> tuple[int, Any]:
        assert client.sock
        with http.client.HTTPResponse(client.sock) as response:
            response.begin()
            body = response.read()
        if response.status not in expected:
            sys.exit(f"the broker answers {response.status} {body!r}")
        return response.status, json.loads(body or "null")

    def threads(self) -> list[list[str]] | None:
        """Returns how often each thread has stopped running, or None unless all sleep."""
        try:
            states = [path.read_text() for path in pathlib.Path(f"/proc/{self.process.pid}/task").glob("*/status")]
        except OSError:  # A thread has just ended.
            return None
        if all("State:\tS" in state for state in states):
            return [re.findall(r"ctxt_switches:\s*(\d+)", state) for state in states]
        return None

    def rest(self) -> None:
        """Returns when no thread has run for a moment."""
        before = None
        while (now := self.threads()) is None or now != before:
            before = now
            self.pause()

    def message(self) -> None:
        consume = f"GET {TOPIC}/consume?wait=10s HTTP/1.1\r\nhost: localhost\r\n\r\n".encode()
        self.consumer.send(consume)
        self.rest()
        self.ask(self.producer, "POST", f"{TOPIC}/produce", PAYLOAD, 202)
        while (delivery := self.answer(self.consumer, 200, 204)[1]) is None:
            self.consumer.send(consume)
        self.rest()
        self.ask(self.consumer, "POST", f"{TOPIC}/ack?receipt_handle={delivery['receipt_handle']}", "", 204)

    def count(self, run: Callable[[], None]) -> Costs:
        """Returns the instructions of `run`, and of the connection that ends it."""
        run()
        self.rest()
        with socket.create_connection(("127.0.0.1", self.port)):
            while not any(self.scratch.glob("count.*")):
                self.pause()
            self.rest()
        self.rest()
        costs = Costs()
        for dump in self.scratch.glob("count.*"):
            costs += costs_of(dump.read_text(errors="replace"))
            dump.unlink()
        return costs


def main(narad: str, scratch: pathlib.Path) -> None:
    # valgrind reads debug information slowly. Without the names of functions, callgrind is slower still.
    subprocess.run(["strip", "--strip-debug", "-o", scratch / "narad", narad], check=True)
    core = max(os.sched_getaffinity(0))
    command = ["taskset", "-c", str(core), "valgrind", "--quiet", "--tool=callgrind", "--vgdb=no", "--demangle=no", "--dump-before=accept4"]
    command += ["--compress-strings=no", "--compress-pos=no", "--callgrind-out-file=count"]
    command += ["./narad", "serve", "--dev", "--addr", "127.0.0.1:0", "--data-dir", "data"]
    environment = {"PATH": os.environ["PATH"], **SETTINGS}
    with (
        (scratch / "output").open("wb") as output,
        subprocess.Popen(command, cwd=scratch, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            broker = Broker(process, scratch)
            # Leaves out the start.
            broker.count(lambda: None)
            with_message, without = [], []
            for _ in range(ROUNDS):
                with_message.append(broker.count(broker.message))
                without.append(broker.count(lambda: None))
        finally:
            process.kill()
    print(cheapest(with_message) - cheapest(without))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as directory:
        main(sys.argv[1], pathlib.Path(directory))
