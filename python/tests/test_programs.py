"""Whole programs: the examples of the README and of examples/python, and what signals and exits do to them."""

import concurrent.futures
import contextlib
import inspect
import pathlib
import re
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from helpers import fill, is_settled, stored, until

import narad

PACKAGE = pathlib.Path(__file__).resolve().parent.parent
BLOCKING_EXAMPLE, ASYNC_EXAMPLE = re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text(), re.DOTALL)
# Each prints a line when its handler runs, and then never finishes.
SLOW_WORKERS = {
    "blocking": """
def handle(message):
    print("runs", flush=True)
    threading.Event().wait()
with narad.Client(sys.argv[1]) as client:
    client.worker(sys.argv[2], handle, concurrency=1, lease=3600, grace=3600).run()
""",
    "async": """
async def handle(message):
    print("runs", flush=True)
    await asyncio.Event().wait()
async def main():
    async with narad.AsyncClient(sys.argv[1]) as client:
        await client.worker(sys.argv[2], handle, concurrency=1, lease=3600, grace=3600).run()
asyncio.run(main())
""",
}


@contextlib.contextmanager
def started(program: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-W", "error", "-c", program, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def first_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    return str(process.stdout.readline())


def test_the_example_of_the_readme_is_a_whole_worker(form: str, client: narad.Client, url: str, name: str) -> None:
    example, number = (BLOCKING_EXAMPLE, signal.SIGINT) if form == "blocking" else (ASYNC_EXAMPLE, signal.SIGTERM)
    assert len([line for line in BLOCKING_EXAMPLE.splitlines() if line]) <= 10

    with started(example.replace("http://127.0.0.1:7942", url).replace('"emails"', repr(name))) as process:
        assert first_line(process) == "sending to ada\n"
        process.send_signal(number)

        assert (process.communicate(timeout=60), process.returncode) == (("", ""), 0)
    assert is_settled(client, name)


def test_the_example_of_the_manual_runs_against_a_new_broker(url: str, name: str) -> None:
    (example,) = re.findall(r"```python\n(.*?)```", (PACKAGE.parent / "docs/use/clients.md").read_text(), re.DOTALL)

    with narad.Client(url) as client, started(example.replace("http://127.0.0.1:7942", url).replace('"mails"', repr(name))) as process:
        until(lambda: process.poll() is not None or name in [topic["name"] for topic in client.topics()])
        fill(client, name, [["ada"]])
        until(lambda: is_settled(client, name))
        process.terminate()

        assert (process.communicate(timeout=60), process.returncode) == (("sending mail to ['ada']\n", ""), 0)


def test_a_second_signal_ends_the_grace(form: str, client: narad.Client, url: str, topic: str) -> None:
    fill(client, topic, [1])

    with started("import asyncio, sys, threading, narad" + SLOW_WORKERS[form], url, topic) as process:
        assert first_line(process) == "runs\n"
        # Two signals of one kind could merge.
        process.send_signal(signal.SIGTERM)
        process.send_signal(signal.SIGINT)

        assert process.wait(60) == 0
    assert not is_settled(client, topic)


def test_the_handlers_of_signals_come_back(url: str, topic: str) -> None:
    before = signal.getsignal(signal.SIGINT), signal.getsignal(signal.SIGTERM)

    with narad.Client(url) as client:
        fill(client, topic, [1])
        client.worker(topic, lambda _: signal.raise_signal(signal.SIGTERM), concurrency=1).run()

        assert is_settled(client, topic)
    assert (signal.getsignal(signal.SIGINT), signal.getsignal(signal.SIGTERM)) == before


def test_an_exit_can_still_look_up_the_host(url: str, topic: str) -> None:
    program = """
import atexit, socket, sys, threading, narad
exiting, look_up = threading.Event(), socket.getaddrinfo
producer = narad.Client(sys.argv[1]).producer(sys.argv[2])
atexit.register(exiting.set)
def fail_before_the_exit(*arguments, **options):
    if not exiting.is_set():
        raise socket.gaierror(socket.EAI_AGAIN, "not yet")
    return look_up(*arguments, **options)
socket.getaddrinfo = fail_before_the_exit
producer.send(1)
"""
    with started(program, url.replace("127.0.0.1", "localhost"), topic) as process:
        _, errors = process.communicate(timeout=60)

    with narad.Client(url) as client:
        assert stored(client, topic) == [1], errors


def test_a_process_that_a_handler_forks_ends_on_a_signal(url: str, topic: str) -> None:
    program = """
import multiprocessing, sys, time, warnings, narad
warnings.simplefilter("ignore", DeprecationWarning)
def handle(message):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(10,))
    child.start()
    child.terminate()
    child.join()
    print(child.exitcode, flush=True)
with narad.Client(sys.argv[1]) as client:
    client.producer(sys.argv[2]).send(1)
    client.worker(sys.argv[2], handle).run()
"""
    with started(program, url, topic) as process:
        assert first_line(process) == f"{-signal.SIGTERM}\n"
        process.terminate()

        assert (process.communicate(timeout=60), process.returncode) == (("", ""), 0)


def test_the_examples_run(url: str) -> None:
    def run(example: str) -> list[str]:
        command = [sys.executable, str(PACKAGE.parent / "examples/python" / example)]
        return subprocess.run(
            command, env={"NARAD_URL": url}, stdout=subprocess.PIPE, text=True, timeout=90, check=True
        ).stdout.splitlines()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        queue, scheduler, ordered = threads.map(run, ["work_queue.py", "scheduler.py", "ordered_workers.py"])

    assert {"cat.png: done", "busy.png: attempt 2", "busy.png: done", "broken.png: attempt 3"} <= set(queue)
    assert {"dead: broken.png after 3, ValueError: not an image", "dead: secret.txt after 1, not for us"} <= set(queue)
    texts = [line.split(": ")[1] for line in scheduler]
    assert sorted(texts) == ["preheat the oven", *["stir the soup"] * 3, "take the cake out of the oven"]
    assert ordered == [f"{name}: 20 events in order" for name in ("ann", "bob", "eve")]


@pytest.mark.parametrize("name", ["Client", "Producer", "Worker"])
def test_both_forms_have_the_same_methods_and_defaults(name: str) -> None:
    def face(form: type) -> dict[str, object]:
        named = {key: method for key, method in vars(form).items() if not key.startswith("_") or (name, key) == ("Client", "__init__")}
        return {
            key: [(one.name, one.kind, one.default) for one in inspect.signature(method).parameters.values()]
            for key, method in named.items()
        }

    assert face(getattr(narad, name)) == face(getattr(narad, f"Async{name}"))
