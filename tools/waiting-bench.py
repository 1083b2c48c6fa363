"""Measures what waiting messages cost: `python3 tools/waiting-bench.py target/dist/narad delayed|key|keys [MESSAGES [GROUPS]]`.

One partition gets MESSAGES (1,000,000) messages of 100 bytes that must wait, and GROUPS (15) consumer groups. `delayed` messages are
due tomorrow. `key` sends one key to an ordered topic. `keys` sends delayed messages to an ordered topic, each with a key of its own.
The consumers look for messages while these arrive. After a restart, they have to read all of them again.
"""

import http.client
import json
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any

NARAD, KIND = sys.argv[1:3]
MESSAGES = int(sys.argv[3]) if len(sys.argv) > 3 else 1_000_000
GROUPS = [f"g{number}" for number in range(int(sys.argv[4]) if len(sys.argv) > 4 else 15)]
BATCH = 1000


class Broker:
    """A broker on a data directory, and one connection to it."""

    def __init__(self, data_dir: str) -> None:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
        command = [NARAD, "serve", "--dev", "--addr", f"127.0.0.1:{port}", "--data-dir", data_dir]
        self.process = subprocess.Popen(command, env={}, stderr=subprocess.DEVNULL)
        self.connection = http.client.HTTPConnection("127.0.0.1", port)

    def wait_until_ready(self) -> None:
        while self.process.poll() is None:
            try:
                self.call("GET", "/readyz")
                return
            except (OSError, RuntimeError):
                self.connection.close()
                time.sleep(0.05)
        sys.exit("the broker does not start")

    def call(self, method: str, path: str, body: object = None) -> Any:
        self.connection.request(method, path, None if body is None else json.dumps(body))
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status >= 300:
            raise RuntimeError(f"{answer.status} {text.decode()}")
        return json.loads(text) if text else None

    def megabytes(self) -> float:
        lines = pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) * 1024 / 1e6 for line in lines if line.startswith("VmRSS"))

    def new_message(self) -> list[float]:
        """Produces a message that need not wait. Returns how many milliseconds each group takes to get it."""
        self.call("POST", "/v1/topics/t/produce/batch", {"messages": [{"payload": "new", "key": "new"}]})
        times = []
        for group in GROUPS:
            begun = time.monotonic()
            while True:
                message = self.call("GET", f"/v1/topics/t/consume?group={group}&wait=10s")
                if message and message["payload"] == "new":
                    break
            times.append((time.monotonic() - begun) * 1000)
            self.call("POST", f"/v1/topics/t/ack?group={group}&receipt_handle={message['receipt_handle']}")
        return times

    def look(self) -> None:
        """Lets each group look for a message once. What it gets stays leased."""
        for group in GROUPS:
            self.call("GET", f"/v1/topics/t/consume?group={group}")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


def waiting(number: int) -> dict[str, object]:
    delay = {"deliver_after_ms": 86_400_000 + number}
    kinds: dict[str, dict[str, Any]] = {"delayed": delay, "key": {"key": "one"}, "keys": {"key": str(number), **delay}}
    return {"payload": "x" * 100, **kinds[KIND]}


def report(what: str, times: list[float]) -> None:
    print(f"{what}: the first group after {times[0]:.1f} ms, each other one after at most {max(times[1:], default=0):.1f} ms")


def fill(broker: Broker) -> None:
    topic = {"name": "t", "partitions": 1, "ordered": KIND != "delayed", "visibility_timeout_ms": 3_600_000}
    broker.call("POST", "/v1/topics", topic)
    for group in GROUPS:
        broker.call("PUT", f"/v1/topics/t/groups/{group}", {})
    broker.new_message()
    idle = broker.megabytes()
    for first in range(0, MESSAGES, BATCH):
        batch = [waiting(number) for number in range(first, min(first + BATCH, MESSAGES))]
        try:
            broker.call("POST", "/v1/topics/t/produce/batch", {"messages": batch})
        except RuntimeError as error:
            sys.exit(f"after {first} messages: {error}")
        broker.look()
    report("a message behind them", broker.new_message())
    print(f"{MESSAGES} waiting messages, {len(GROUPS)} groups: {broker.megabytes() - idle:.0f} MB more than {idle:.0f} MB")


def after_restart(broker: Broker) -> None:
    report("the first one after a restart", broker.new_message())


with tempfile.TemporaryDirectory() as directory:
    for step in (fill, after_restart):
        running = Broker(directory)
        try:
            running.wait_until_ready()
            step(running)
        finally:
            running.stop()
