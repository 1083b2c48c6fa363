"""A child process stores what it sends however it ends, and never disturbs its parent."""

import pathlib
import signal
import subprocess
import sys

import pytest
from helpers import hold_answers, run_program, stored
from relay import Relay
from rig import free_port

import narad

# The parent has used the client, and may still have a message in its buffer at the fork.
START = """
import concurrent.futures, multiprocessing, os, signal, sys, time, narad
narad._batcher.BATCH_MESSAGES = 1
client = narad.Client(sys.argv[1])
producer = client.producer(sys.argv[2])
def job(number):
    for part in range(3):
        producer.send([number, part])
def fork(end):
    if not os.fork():
        job(0)
        job(1)
        end(0)
    assert os.wait()[1] == 0
def exit_beside_sigterm(status):
    finish = narad._exit._finish
    narad._exit._finish = lambda: signal.raise_signal(signal.SIGTERM) or finish()
    os._exit(status)
def processes(context):
    for number in range(2):
        (child := context.Process(target=job, args=(number,))).start()
        child.join()
        assert child.exitcode == 0
def pool(context):
    with context.Pool(2) as workers:
        workers.map(job, range(2))
def executor(context):
    with concurrent.futures.ProcessPoolExecutor(2, context) as workers:
        list(workers.map(job, range(2)))
if __name__ == "__main__":
    producer.send([2, 0]).result()
    producer.send([2, 1])
"""
WAYS = [
    "fork(sys.exit)",
    "fork(exit_beside_sigterm)",
    "processes(multiprocessing.get_context('fork'))",
    "processes(multiprocessing.get_context('forkserver'))",
    "pool(multiprocessing.get_context('fork'))",
    "pool(multiprocessing.get_context('spawn'))",
    "executor(multiprocessing.get_context('fork'))",
]


@pytest.mark.parametrize("way", WAYS)
def test_each_message_of_a_child_and_its_parent_is_stored_once(
    relay: Relay, url: str, topic: str, tmp_path: pathlib.Path, way: str
) -> None:
    (script := tmp_path / "program.py").write_text(f"{START}    {way}\n    producer.send([2, 2])\n")
    hold_answers(relay, then_each_takes=0.03).set()

    done = subprocess.run([sys.executable, script, relay.url, topic], capture_output=True, text=True, timeout=90, check=False)

    assert done.returncode == 0, done.stderr
    with narad.Client(url) as client:
        assert sorted(message.json() for message in client.replay(topic)) == [[number, part] for number in range(3) for part in range(3)]


def test_the_exit_of_a_child_leaves_the_connections_of_its_parent_alone(relay: Relay, topic: str) -> None:
    program = """
import gc, os, sys, narad
producer = narad.Client(sys.argv[1]).producer(sys.argv[2])
producer.send(1).result()
if not os.fork():
    gc.collect()
    sys.exit()
os.wait()
print(producer.send(2).result().offset)
"""
    assert run_program(program, relay.url, topic) == ("1\n", "")
    assert len(relay.requests) == 2


def test_a_child_fails_if_it_ends_without_knowing_of_a_lost_message(url: str) -> None:
    program = """
import multiprocessing, sys, narad
producer = narad.Client(sys.argv[1]).producer("missing")
for job in (lambda: producer.send(1), lambda: producer.send(1).exception()):
    (child := multiprocessing.get_context("fork").Process(target=job)).start()
    child.join()
    print(child.exitcode)
"""
    output, errors = run_program(program, url)

    assert output == "1\n0\n"
    assert errors.count("1 messages for missing have failed") == 2


def test_a_child_does_not_wait_for_a_future_of_its_parent() -> None:
    program = """
import os, sys, narad
sent = narad.Client(sys.argv[1]).producer("any").send(1)
if not os.fork():
    print(type(sent.exception(60)).__name__, flush=True)
    os._exit(0)
os.wait()
os._exit(0)
"""
    assert run_program(program, f"http://127.0.0.1:{free_port()}")[0] == "OutcomeUnknown\n"


def test_sigterm_still_ends_a_daemon_and_only_that(url: str, topic: str) -> None:
    program = """
import multiprocessing, os, signal, sys, time, narad
def work():
    producer = narad.Client(sys.argv[1]).producer(sys.argv[2])
    producer.send(1).result()
    if not os.fork():
        signal.raise_signal(signal.SIGTERM)
    print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
    producer.send(2).result()
    producer.send(3)
    signal.raise_signal(signal.SIGTERM)
    time.sleep(600)
(child := multiprocessing.get_context("fork").Process(target=work, daemon=True)).start()
child.join()
print(child.exitcode % 128 in (signal.SIGTERM, 128 - signal.SIGTERM))
"""
    assert run_program(program, url, topic) == (f"{-signal.SIGTERM}\nTrue\n", "")
    with narad.Client(url) as client:
        assert stored(client, topic) == [1, 2, 3]


def test_a_child_can_use_the_async_client_of_its_parent(url: str, topic: str) -> None:
    program = """
import asyncio, multiprocessing, sys, narad
async def send(number):
    await (await producer.send(number))
async def main():
    async with client:
        await send(1)
        await producer.send(3)
        (child := multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(send(2)))).start()
        child.join()
client = narad.AsyncClient(sys.argv[1])
producer = client.producer(sys.argv[2])
asyncio.run(main())
"""
    run_program(program, url, topic)

    with narad.Client(url) as client:
        assert stored(client, topic) == [1, 2, 3]
