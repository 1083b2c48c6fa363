"""Produces and consumes through all nodes that are up, and writes down what each request was answered."""

import http.client
import itertools
import json
import math
import random
import threading
import time
from collections.abc import Callable
from typing import Any

from rig import Failure, Node, Rig, wait_until

TOPIC = "/v1/topics/load"
# Short, so that the messages of a consumer whose node has died come again soon.
LEASE_MS = 5000


class Load:
    """Producers and consumers, each in a thread of its own."""

    def __init__(self, rig: Rig, pause: float) -> None:
        """Each producer waits for `pause` seconds after each message."""
        self.rig, self.pause, self.numbers = rig, pause, itertools.count()
        self.accepted, self.delivered = set[str](), set[str]()
        # The payload at each partition and offset, and the places of acked messages.
        self.contents, self.acked = dict[tuple[int, int], str](), set[tuple[int, int]]()
        # What must never happen, requests that have failed at a node that was up, and acked messages that came again.
        self.faults, self.failures, self.repeats = list[str](), list[str](), 0
        self.slowest = 0.0
        self.is_producing = self.is_consuming = True
        self.local = threading.local()
        rig.nodes[0].call("POST", "/v1/topics", {"name": "load", "partitions": 6, "visibility_timeout_ms": LEASE_MS})
        self.producers = [self.spawn(self.produce, lambda: self.is_producing) for _ in range(3)]
        self.consumers = [self.spawn(self.consume, lambda: self.is_consuming) for _ in range(3)]

    def spawn(self, step: Callable[[], None], goes_on: Callable[[], bool]) -> threading.Thread:
        def run() -> None:
            self.local.connections = {}
            while goes_on():
                step()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def request(self, method: str, path: str, body: str | None = None, leased_until: float = math.inf) -> tuple[int, Any]:
        """Asks any node that is up. The status is 0 if there was no answer. After `leased_until`, a 410 is no failure."""
        nodes = self.rig.up()
        if not nodes:
            time.sleep(0.1)
            return 0, None
        node: Node = random.choice(nodes)
        # A new process has other connections.
        key, begun = (node.name, node.child), time.monotonic()
        connection = self.local.connections.setdefault(key, node.connect())
        try:
            connection.request(method, TOPIC + path, body)
            answer = connection.getresponse()
            status, text = answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            status, text = 0, repr(error)
        if "wait=" not in path:
            self.slowest = max(self.slowest, time.monotonic() - begun)
        if not 200 <= status < 300:
            is_late = status == 410 and time.monotonic() > leased_until
            if node.is_up and key == (node.name, node.child) and not is_late:
                self.failures.append(f"{node.name}: {method} {path.split('?')[0]}: {status} {text}")
            time.sleep(0.05)
        return status, json.loads(text) if status == 200 else None

    def produce(self) -> None:
        number = next(self.numbers)
        query = random.choice(["", f"?key={number}", f"?partition={number % 6}"])
        if self.request("POST", f"/produce{query}", f"m{number}")[0] == 202:
            self.accepted.add(f"m{number}")
        time.sleep(self.pause)

    def consume(self) -> None:
        # A lease can run out on a slow machine.
        acked_before, leased_until = self.acked.copy(), time.monotonic() + LEASE_MS / 1000
        _, answer = self.request("GET", "/consume?max=20&wait=1s")
        for message in answer["messages"] if answer else []:
            place, payload = (message["partition"], message["offset"]), message["payload"]
            if self.contents.setdefault(place, payload) != payload:
                self.faults.append(f"{place} had {self.contents[place]}, and has {payload}")
            self.repeats += place in acked_before
            self.delivered.add(payload)
            if self.request("POST", f"/ack?receipt_handle={message['receipt_handle']}", leased_until=leased_until)[0] == 204:
                self.acked.add(place)

    def finish(self) -> str:
        """Stops the load, and checks that every accepted message was delivered. Returns the counts."""
        self.is_producing = False
        for thread in self.producers:
            thread.join()
        try:
            wait_until("every accepted message is delivered", lambda: self.accepted <= self.delivered)
        except Failure:
            self.faults.append(f"never delivered: {sorted(self.accepted - self.delivered)[:20]}")
        self.is_consuming = False
        for thread in self.consumers:
            thread.join()
        if self.faults or not self.accepted:
            raise Failure("\n".join(self.faults) or "no message was accepted")
        return f"{len(self.accepted)} messages accepted, {len(self.accepted & self.delivered)} of them delivered, 0 lost"
