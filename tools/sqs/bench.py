"""Measures the SQS front end: `python3 tools/sqs/bench.py target/dist/narad`. It needs Linux and cargo.

Our SQS, our `/v1`, moto's server and fauxqs take turns. Each turn has a new server and one queue. Each of 64 connections sends,
receives and deletes one message of 256 bytes after the other. Only Narad writes to a disk: that of TMPDIR. No server checks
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
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

import installs
from brokers import client_env, request, running, sqs_call, sqs_headers
from rig import Failure, Process, free_port, wait_until

POLLS = 1000
CLIENT = ["cargo", "run", "--quiet", "--release", "--locked", f"--manifest-path={installs.HERE.parent}/peer-bench/Cargo.toml"]
CLIENT += ["--package=broker-bench", "--", "cycle"]


@dataclasses.dataclass
class Target:
    """A running server, with the URL of its queue. `/v1` has none."""

    port: int
    url: str | None = None


def pid_of(server: Process) -> int:
    assert server.child
    return server.child.pid


def create_queue(port: int) -> str:
    return str(sqs_call(port, "CreateQueue", QueueName="bench", Attributes={"VisibilityTimeout": "600"})["QueueUrl"])


@contextlib.contextmanager
def our_sqs(narad: str) -> Iterator[Target]:
    with running(narad) as broker:
        yield Target(broker.sqs_port, create_queue(broker.sqs_port))


@contextlib.contextmanager
def our_v1(narad: str) -> Iterator[Target]:
    with running(narad) as broker:
        request(broker.port, "POST", "/v1/topics", {"name": "bench", "partitions": 1, "visibility_timeout_ms": 600_000})
        yield Target(broker.port)


@contextlib.contextmanager
def other(command: list[str]) -> Iterator[Target]:
    """Starts a server whose last argument is its port."""
    port = free_port()
    with tempfile.TemporaryDirectory() as root:
        server = Process(pathlib.Path(root), "server", [*command, str(port)], client_env(f"http://127.0.0.1:{port}"))
        server.start()
        try:
            wait_until(f"{command} answers", lambda: sqs_call(port, "ListQueues") is not None)
            yield Target(port, create_queue(port))
        finally:
            server.end()


def rate(target: Target, seconds: float) -> float:
    command = [*CLIENT, str(target.port), str(seconds), *([target.url] if target.url else [])]
    return float(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def report(rates: dict[str, list[float]]) -> None:
    def spread(values: list[float], form: str) -> str:
        return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"

    print("\n| server | messages a second: median (lowest to highest) | our SQS against it, round by round |\n| --- | --- | --- |")
    ours = next(iter(rates.values()))
    for server, its in rates.items():
        print(f"| {server} | {spread(its, ',.0f')} | {spread([one / other for one, other in zip(ours, its, strict=True)], '.2f')} |")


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
        url, answers = create_queue(broker.sqs_port), select.poll()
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
    parser.add_argument("--seconds", type=float, default=5, help="how long a turn is measured (5)")
    options = parser.parse_args()

    servers: dict[str, Callable[[], contextlib.AbstractContextManager[Target]]] = {
        "Narad SQS": lambda: our_sqs(options.narad),
        "Narad /v1": lambda: our_v1(options.narad),
        "moto": lambda: other([*installs.moto_server(), "--host", "127.0.0.1", "--port"]),
        "fauxqs": lambda: other(installs.fauxqs()),
    }
    for name, install in (("moto", installs.moto_server), ("fauxqs", installs.fauxqs)):
        try:
            install()
        except installs.Missing as missing:
            print(f"{name}: skipped: {missing}")
            del servers[name]
    rates: dict[str, list[float]] = {name: [] for name in servers}
    for number in range(options.rounds):
        for name, start in servers.items():
            print(f"round {number + 1} of {options.rounds}: {name}", file=sys.stderr)
            with start() as target:
                # The first second warms the server up.
                rate(target, 1)
                rates[name].append(rate(target, options.seconds))
    report(rates)
    long_polls(options.narad)
    if skipped := {"moto", "fauxqs"} - servers.keys():
        sys.exit(f"not measured: {', '.join(sorted(skipped))}")


if __name__ == "__main__":
    main()
