"""Measures the SQS front end: `python3 tools/sqs/bench.py target/dist/narad`. It needs Linux and wrk (`apt-get install wrk`).

Our SQS, our `/v1`, moto's server and fauxqs take turns. Each turn has a new server, one queue, and 64 connections. Each request has
one message of 256 bytes. `send`, `receive` and `delete` fill and empty the queue, one after the other. `cycle` does all three at
once, so its queue stays short; it counts messages, not requests. Only Narad writes to a disk: that of TMPDIR. No server checks
signatures. In the end, 1,000 long polls wait at our SQS.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import resource
import select
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

import installs
from brokers import client_env, request, running, sqs_call, sqs_headers
from rig import Failure, Process, free_port, wait_until

CONNECTIONS, POLLS = 64, 1000
PHASES = ("send", "receive", "delete", "cycle")
# SQS has room for 120,000 leases, and `receive` holds all of its messages.
MOST_MESSAGES = 100_000
# Each phase leaves this many messages of the one before it, for the requests that are in flight at its end.
SPARE = CONNECTIONS + 2


@dataclasses.dataclass
class Target:
    """A running server, and a function that makes a queue there and returns what names it in a request."""

    protocol: str
    port: int
    pid: int
    create: Callable[[str], str]


@dataclasses.dataclass
class Sample:
    messages: int
    seconds: float
    wrk_seconds: float
    errors: int


def pid_of(server: Process) -> int:
    assert server.child
    return server.child.pid


def sqs_target(server: Process, port: int) -> Target:
    def create_queue(name: str) -> str:
        return str(sqs_call(port, "CreateQueue", QueueName=name, Attributes={"VisibilityTimeout": "600"})["QueueUrl"])

    return Target("sqs", port, pid_of(server), create_queue)


@contextlib.contextmanager
def ours(narad: str, protocol: str) -> Iterator[Target]:
    def create_topic(name: str) -> str:
        limits = {"max_in_flight_per_partition": 120_000, "max_acked_ahead_per_partition": 120_000}
        request(broker.port, "POST", "/v1/topics", {"name": name, "partitions": 1, "visibility_timeout_ms": 600_000, **limits})
        return name

    with running(narad) as broker:
        yield sqs_target(broker, broker.sqs_port) if protocol == "sqs" else Target("v1", broker.port, pid_of(broker), create_topic)


@contextlib.contextmanager
def other(command: list[str]) -> Iterator[Target]:
    """Starts a server whose last argument is its port."""
    port = free_port()
    with tempfile.TemporaryDirectory() as root:
        server = Process(pathlib.Path(root), "server", [*command, str(port)], client_env(f"http://127.0.0.1:{port}"))
        server.start()
        try:
            wait_until(f"{command} answers", lambda: sqs_call(port, "ListQueues") is not None)
            yield sqs_target(server, port)
        finally:
            server.end()


def turn(target: Target, seconds: float) -> dict[str, Sample]:
    def phase(name: str, queue: str, least: int, most: int, duration: float = seconds) -> Sample:
        """A slow server gets the time for `least` messages. Otherwise it could end with all of its requests half done."""
        wait_until("the server has finished the requests of the last phase", lambda: processor_ms(target.pid, 0.3) <= 20)
        command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{int(duration) + 300}s", "--timeout=300s", f"--script={installs.HERE}/bench.lua"]
        command += [f"http://127.0.0.1:{target.port}", "--", target.protocol, name, queue]
        command += [str(least), str(most), str(duration), handles.name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if not (words := done.stdout.partition("result ")[2].split()):
            raise Failure(f"wrk has no result for {name}: {done.stdout}{done.stderr}")
        return Sample(int(words[0]), float(words[1]), float(words[2]), int(words[3]))

    with tempfile.NamedTemporaryFile() as handles:
        phase("cycle", target.create("warm-up"), 1, MOST_MESSAGES, 1)
        queue = target.create("phases")
        send = phase("send", queue, 5 * SPARE, MOST_MESSAGES)
        receive = phase("receive", queue, 4 * SPARE, send.messages - SPARE)
        delete = phase("delete", queue, 3 * SPARE, receive.messages - SPARE)
        cycle = phase("cycle", target.create("cycle"), 3 * SPARE, MOST_MESSAGES)
    return {"send": send, "receive": receive, "delete": delete, "cycle": cycle}


def report(turns: dict[str, list[dict[str, Sample]]]) -> None:
    def rates(server: str, phase: str) -> list[float]:
        return [samples[phase].messages / samples[phase].seconds for samples in turns[server]]

    def row(name: str, *cells: str) -> None:
        print(f"| {name} | {' | '.join(cells)} |")

    print("\nMessages a second: the median (lowest to highest).\n")
    row("", *PHASES, "errors", "most of a core that wrk used")
    row("---", *["---"] * (len(PHASES) + 2))
    for server, rounds in turns.items():
        samples = [sample for phases in rounds for sample in phases.values()]
        cells = [f"{statistics.median(each):,.0f} ({min(each):,.0f} to {max(each):,.0f})" for each in (rates(server, p) for p in PHASES)]
        row(server, *cells, str(sum(sample.errors for sample in samples)), f"{max(s.wrk_seconds / s.seconds for s in samples):.0%}")
    first, *others = turns
    for server in others:
        medians = [(statistics.median(rates(first, phase)), statistics.median(rates(server, phase))) for phase in PHASES]
        row(f"{first} ÷ {server}", *(f"{one / two:.2f}" for one, two in medians), "", "")


def processor_ms(pid: int, seconds: float) -> float:
    """Returns the processor time that a process uses in the next `seconds`, in steps of a clock tick."""

    def ticks() -> int:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[11]) + int(fields[12])

    before = ticks()
    time.sleep(seconds)
    return (ticks() - before) * 1000 / os.sysconf("SC_CLK_TCK")


def long_polls(narad: str) -> None:
    """A long poll lasts 20 s at most, so the measurement lasts 10 s."""
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with running(narad) as broker, contextlib.ExitStack() as connections:
        url, answers = sqs_target(broker, broker.sqs_port).create("empty"), select.poll()
        time.sleep(2)
        idle = processor_ms(pid_of(broker), 10)
        for _ in range(POLLS):
            connection = connections.enter_context(contextlib.closing(broker.connect()))
            connection.request("POST", "/", json.dumps({"QueueUrl": url, "WaitTimeSeconds": 20}), sqs_headers("ReceiveMessage"))
            answers.register(connection.sock, select.POLLIN)
        time.sleep(2)
        waiting = processor_ms(pid_of(broker), 10)
        if early := answers.poll(0):
            raise Failure(f"{len(early)} long polls have ended early")
        begun = time.monotonic()
        sqs_call(broker.sqs_port, "SendMessage", QueueUrl=url, MessageBody="wake up")
        if not answers.poll(5000):
            raise Failure("a send wakes no long poll")
        print(f"\nProcessor time of the broker in 10 s: {idle:.0f} ms idle, {waiting:.0f} ms while {POLLS:,} long polls wait.")
        print(f"One of them has its answer {(time.monotonic() - begun) * 1000:.1f} ms after a send begins.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("--rounds", type=int, default=5, help="how many turns each server has (5)")
    parser.add_argument("--seconds", type=float, default=5, help="how long a phase lasts (5)")
    options = parser.parse_args()
    if not shutil.which("wrk"):
        sys.exit("there is no program `wrk`. Install it with: apt-get install wrk")

    servers: dict[str, Callable[[], contextlib.AbstractContextManager[Target]]] = {
        "Narad SQS": lambda: ours(options.narad, "sqs"),
        "Narad /v1": lambda: ours(options.narad, "v1"),
        "moto": lambda: other([*installs.moto_server(), "--host", "127.0.0.1", "--port"]),
        "fauxqs": lambda: other(installs.fauxqs()),
    }
    for name, install in (("moto", installs.moto_server), ("fauxqs", installs.fauxqs)):
        try:
            install()
        except installs.Missing as missing:
            print(f"{name}: skipped: {missing}")
            del servers[name]
    turns: dict[str, list[dict[str, Sample]]] = {name: [] for name in servers}
    for number in range(options.rounds):
        for name, start in servers.items():
            print(f"round {number + 1} of {options.rounds}: {name}", file=sys.stderr)
            with start() as target:
                turns[name].append(turn(target, options.seconds))
    report(turns)
    long_polls(options.narad)


if __name__ == "__main__":
    main()
