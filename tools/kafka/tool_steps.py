"""The steps that the checks of tools share."""

import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import Any

from kafka_broker import Broker, Process, require, wait_until
from tool_installs import Installed

# How long a tool may take for a step, in seconds. A start of Java is one.
TIMEOUT = 180


class Tool(Process):
    """A tool with a folder of its own. It gets no proxy and no configuration of the machine."""

    def __init__(self, broker: Broker, name: str, installed: Installed, *arguments: str) -> None:
        root = broker.dir.parent
        super().__init__(root, name, [*installed.command, *arguments], {"HOME": str(root / name), "LANG": "C.UTF-8"})

    def lines(self) -> list[str]:
        return self.log.read_text(errors="replace").splitlines()

    def status(self) -> int | None:
        return self.child.poll() if self.child else None

    def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        """Fails at once if the tool ends before `what` is true."""
        wait_until(what, lambda: self.status() is not None or holds(), TIMEOUT)
        require(self.status() is None or holds(), f"{what}: {self.name} has ended with status {self.status()}")

    def stop(self) -> None:
        self.send(signal.SIGTERM)
        self.wait_until(f"{self.name} ends", lambda: self.status() is not None)


@contextlib.contextmanager
def started(broker: Broker, name: str, installed: Installed, *arguments: str) -> Iterator[Tool]:
    """Gives a tool that runs, and kills it in the end. A failure gets the end of its output."""
    tool = Tool(broker, name, installed, *arguments)
    tool.start()
    try:
        yield tool
    except Exception as failure:
        failure.add_note("\n".join([f"The output of {name} ends with:", *(line[:1000] for line in tool.lines()[-60:])]))
        raise
    finally:
        tool.end()


def offset_group(broker: Broker, topic: str, group: str) -> Any:
    """Returns what `/v1` shows of a consumer group. That is empty before the group has a member or a commit."""
    groups = broker.v1("GET", f"topics/{topic}/groups").get("offset_groups", [])
    return next((one for one in groups if one["name"] == f"kafka:{group}"), {})


def compact_and_restart(broker: Broker, *topics: str) -> None:
    """Each of the topics must lose records."""
    for topic in topics:
        require(broker.v1("POST", f"topics/{topic}/compact")["removed_messages"] > 0, f"the compaction removes records of {topic}")
    require(broker.end(signal.SIGTERM) == 0, "the broker stops in order")
    broker.begin()


def output_of(broker: Broker, name: str, installed: Installed, *arguments: str) -> str:
    """Runs a tool that must succeed."""
    with started(broker, name, installed, *arguments) as tool:
        tool.wait_until(f"{name} succeeds", lambda: tool.status() == 0)
        return tool.log.read_text(errors="replace")


def properties(broker: Broker, name: str, settings: dict[str, str]) -> str:
    """Writes a file of Java's settings, and returns its path."""
    path = broker.dir.parent / f"{name}.properties"
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return str(path)
