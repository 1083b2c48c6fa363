"""The check of Kafka Connect. A source copies the lines of a file to a topic, and a sink copies them to another file."""

import contextlib
from collections.abc import Iterator
from typing import Any

from kafka_broker import Broker, free_port, request, require
from tool_installs import Installed
from tool_steps import Tool, compact_and_restart, properties, started

TOPICS = {f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")}
CONVERTER = "org.apache.kafka.connect.json.JsonConverter"


class Pipe:
    """The two files, and the workers between them."""

    def __init__(self, broker: Broker, installed: Installed) -> None:
        self.broker, self.installed, self.port = broker, installed, free_port()
        self.source, self.sink = broker.dir.parent / "source.txt", broker.dir.parent / "sink.txt"
        self.lines: list[str] = []
        self.source.touch()

    def rest(self, method: str, path: str, body: object = None) -> Any:
        return request(self.port, method, path, body, {"Content-Type": "application/json"})

    @contextlib.contextmanager
    def worker(self, name: str) -> Iterator[Tool]:
        # All but the listener have no default.
        settings = {"bootstrap.servers": self.broker.target.address, "group.id": "connect", "listeners": f"http://127.0.0.1:{self.port}"}
        settings |= {"key.converter": CONVERTER, "value.converter": CONVERTER, **TOPICS}
        with started(self.broker, name, self.installed, properties(self.broker, "worker", settings)) as worker:
            worker.wait_until("the worker is healthy", lambda: self.rest("GET", "/health"))
            yield worker

    def wait_for(self, worker: Tool, state: str, tasks: int) -> None:
        def states(name: str) -> list[str]:
            status = self.rest("GET", f"/connectors/{name}/status")
            return [one["state"] for one in [status["connector"], *status["tasks"]]]

        worker.wait_until(f"both connectors are {state}", lambda: states("source") == states("sink") == [state] * (1 + tasks))

    def put(self, worker: Tool, path: str, body: object = None) -> None:
        """Tries until it succeeds: a worker refuses requests while its group rebalances."""
        worker.wait_until(f"the worker takes {path}", lambda: self.rest("PUT", f"/connectors/{path}", body) or True)

    def copy(self, worker: Tool) -> None:
        """Adds lines to the source. The sink must then have each line once."""
        self.wait_for(worker, "RUNNING", tasks=1)
        more = [f"line {len(self.lines) + number}" for number in range(100)]
        self.lines += more
        with self.source.open("a") as source:
            source.writelines(f"{line}\n" for line in more)
        worker.wait_until(f"the sink has {len(self.lines)} lines", lambda: set(self.sink.read_text().splitlines()) >= set(self.lines))
        require(sorted(self.sink.read_text().splitlines()) == sorted(self.lines), "the sink has each line once")

    def committed(self, name: str, field: str) -> int:
        return sum(int(one["offset"][field]) for one in self.rest("GET", f"/connectors/{name}/offsets")["offsets"])

    def commit(self, worker: Tool) -> None:
        """Tasks commit each minute, and when they stop. This also adds to each of the three topics."""
        self.put(worker, "source/stop")
        self.put(worker, "sink/stop")
        self.wait_for(worker, "STOPPED", tasks=0)
        size = self.source.stat().st_size
        worker.wait_until("the source has committed its file", lambda: self.committed("source", "position") == size)
        worker.wait_until("the sink has committed all lines", lambda: self.committed("sink", "kafka_offset") == len(self.lines))
        self.put(worker, "source/resume")
        self.put(worker, "sink/resume")
        self.wait_for(worker, "RUNNING", tasks=1)


def connect(broker: Broker, installed: Installed) -> None:
    """Kafka Connect copies a file through a restart. A new worker finds the connectors and their offsets in the compacted topics."""
    pipe = Pipe(broker, installed)
    source = {"connector.class": "FileStreamSource", "file": str(pipe.source), "topic": "lines"}
    sink = {"connector.class": "FileStreamSink", "file": str(pipe.sink), "topics": "lines"}

    with pipe.worker("first") as first:
        pipe.put(first, "source/config", source)
        pipe.put(first, "sink/config", sink)
        for _ in range(2):
            pipe.copy(first)
            pipe.commit(first)
        compact_and_restart(broker, *TOPICS.values())
        pipe.copy(first)
        pipe.commit(first)
        first.stop()
    compact_and_restart(broker, *TOPICS.values())
    with pipe.worker("second") as second:
        pipe.copy(second)
