"""Real servers store each message that they took: gunicorn and Celery, with processes, threads and gevent."""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator

import brokers
import pytest
from helpers import hold_answers, run_program, stored, until
from relay import Relay

import narad

Serve = Callable[..., subprocess.Popen[bytes]]


@pytest.fixture
def serve(relay: Relay, url: str, topic: str, tmp_path: pathlib.Path) -> Iterator[Serve]:
    """Starts a server with served_app.py, and kills what is left of it after the test."""
    env = {"PYTHONPATH": str(pathlib.Path(__file__).parent), "HOME": str(tmp_path)}
    env |= {"DIRECT_URL": url, "HELD_URL": relay.url, "TOPIC": topic}
    servers = list[subprocess.Popen[bytes]]()

    def serve(command: str, *descriptors: int) -> subprocess.Popen[bytes]:
        arguments = [sys.executable, "-m", *command.split()]
        servers.append(subprocess.Popen(arguments, cwd=tmp_path, env=env, pass_fds=descriptors, process_group=0))
        return servers[-1]

    yield serve
    for server in servers:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)
        server.wait()


@pytest.mark.parametrize("options", ["-k sync --preload", "-k gthread --threads 4", "-k gevent", "-k gevent --preload"])
def test_gunicorn(serve: Serve, relay: Relay, url: str, topic: str, options: str) -> None:
    go_on = hold_answers(relay, then_each_takes=0.05)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        limits = "--timeout 90 --graceful-timeout 90 --no-control-socket"
        server = serve(f"gunicorn --bind fd://{listener.fileno()} {limits} {options} served_app:web", listener.fileno())

        assert brokers.request(listener.getsockname()[1], "GET", "/") == {}
    server.terminate()
    go_on.set()

    assert server.wait(90) == 0
    with narad.Client(url) as client:
        assert stored(client, topic) == ["loaded", "confirmed", *range(10)]


# A process of the pool `prefork` sleeps for a second before it ends, so its messages must take longer.
@pytest.mark.parametrize(("pool", "seconds"), [("prefork --max-tasks-per-child 1", 0.2), ("gevent", 0.05)])
def test_celery(serve: Serve, relay: Relay, url: str, topic: str, pool: str, seconds: float) -> None:
    go_on = hold_answers(relay, then_each_takes=seconds)
    server = serve(f"celery --app served_app:tasks worker --without-mingle --without-gossip --concurrency 1 --pool {pool}")

    with narad.Client(url) as client:
        until(lambda: server.poll() is not None or "confirmed" in stored(client, topic))
        server.terminate()
        go_on.set()

        assert server.wait(90) == 0
        assert stored(client, topic) == ["loaded", "confirmed", *range(10)]


def test_with_gevent_clients_wait_like_greenlets_and_hide_their_event_loops(url: str, topic: str) -> None:
    program = """
from gevent import monkey
monkey.patch_all()
import asyncio, concurrent.futures, sys, gevent, gevent.event, narad
url, topic = sys.argv[1:]

def send(number):
    with narad.Client(url) as client:
        producer = client.producer(topic, buffer_bytes=1)
        producer.send(number).add_done_callback(lambda _: producer.send(number + 10).result())
        concurrent.futures.wait([producer.send(number + 20)])

def handle(message):
    # Django refuses to work where an event loop runs.
    assert not asyncio._get_running_loop()
    seen.add((message.json(), gevent.get_hub() is hub))
    if len(seen) == 9:
        worker.stop()
        all_run.set()
    all_run.wait()

hub, seen, all_run = gevent.get_hub(), set(), gevent.event.Event()
with narad.Client(url) as client:
    worker = client.worker(topic, handle, backoff=0)
    gevent.joinall([gevent.spawn(worker.run), *(gevent.spawn(send, number) for number in range(3))], raise_error=True)
    # Now nothing but the future keeps the main greenlet alive.
    print(client.producer(topic).send(99).result().offset, sorted(number for number, is_at_home in seen if is_at_home))
"""
    assert run_program(program, url.replace("127.0.0.1", "localhost"), topic) == ("9 [0, 1, 2, 10, 11, 12, 20, 21, 22]\n", "")
