"""Gives a broker the usual kinds of work: `python3 tools/pgo/train.py NARAD DIRECTORY`.

A broker that was built with `-Cprofile-generate` leaves its counts in DIRECTORY. The run fails if a request is refused.
"""

import argparse
import asyncio
import base64
import contextlib
import dataclasses
import json
import os
import pathlib
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

TOPIC = "/v1/topics/training"
ORDER = {"order": 17, "lines": [{"item": "tea", "price": 4.5}] * 8}
PAYLOADS = ["a short text", "text " * 60, ORDER, json.dumps(ORDER)]


@dataclasses.dataclass
class Endpoint:
    port: int
    headers: str = ""


@dataclasses.dataclass
class Client:
    """A connection. It writes each request in one piece, which http.client does not."""

    endpoint: Endpoint
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def ask(self, method: str, path: str, body: object = None, headers: str = "") -> Any:
        text = "" if body is None else json.dumps(body, separators=(",", ":"))
        headers += self.endpoint.headers + (f"content-length: {len(text)}\r\n" if method == "POST" else "")
        self.writer.write(f"{method} {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n{text}".encode())
        head = await self.reader.readuntil(b"\r\n\r\n")
        answer = await self.reader.readexactly(int(head.partition(b"content-length: ")[2].partition(b"\r")[0] or 0))
        if not head.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(f"{method} {path} was refused: {(head + answer).decode()}")
        return json.loads(answer or "{}")

    async def sqs(self, action: str, **parameters: object) -> Any:
        return await self.ask("POST", "/", parameters, f"x-amz-target: AmazonSQS.{action}\r\n")


Step = Callable[[Client, int], Awaitable[object]]


async def produce(client: Client, number: int) -> None:
    key = f"?key=user-{number}" if number % 7 == 6 else ""
    await client.ask("POST", f"{TOPIC}/produce{key}", PAYLOADS[number % len(PAYLOADS)])


async def produce_after_pause(client: Client, number: int) -> None:
    """The broker is idle when the message arrives."""
    await asyncio.sleep(0.005)
    await produce(client, number)


async def produce_with_header(client: Client, number: int) -> None:
    """Its headers never repeat, so the broker parses each request."""
    await client.ask("POST", f"{TOPIC}/produce", PAYLOADS[number % len(PAYLOADS)], f"narad-header-order: {number}\r\n")


async def consume(client: Client, _: int) -> None:
    if message := await client.ask("GET", f"{TOPIC}/consume?wait=1s"):
        await client.ask("POST", f"{TOPIC}/ack?receipt_handle={message['receipt_handle']}")


async def produce_batch(client: Client, number: int) -> None:
    key = {"key": f"user-{number}"} if number % 7 == 6 else {}
    messages = [{**key, "payload": PAYLOADS[number % len(PAYLOADS)]}] * 500
    await client.ask("POST", f"{TOPIC}/produce/batch", {"messages": messages})


async def consume_batch(client: Client, _: int) -> None:
    if messages := (await client.ask("GET", f"{TOPIC}/consume?max=100")).get("messages"):
        await client.ask("POST", f"{TOPIC}/ack", {"receipt_handles": [message["receipt_handle"] for message in messages]})


async def sqs_cycle(client: Client, number: int) -> None:
    url = "http://localhost/000000000000/queue"
    await client.sqs("SendMessage", QueueUrl=url, MessageBody=json.dumps(PAYLOADS[number % len(PAYLOADS)]))
    for message in (await client.sqs("ReceiveMessage", QueueUrl=url, WaitTimeSeconds=1)).get("Messages", []):
        await client.sqs("DeleteMessage", QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])


def run(endpoint: Endpoint, steps: list[Step], times: int = 1) -> None:
    """Repeats each step on a connection of its own, all at once."""

    async def repeat(step: Step) -> None:
        client = Client(endpoint, *await asyncio.open_connection("127.0.0.1", endpoint.port))
        with contextlib.closing(client.writer):
            for number in range(times):
                await step(client, number)

    async def together() -> None:
        async with asyncio.timeout(600), asyncio.TaskGroup() as group:
            for step in steps:
                group.create_task(repeat(step))

    asyncio.run(together())


def train_topics(endpoint: Endpoint, scale: int, lone: int) -> None:
    run(endpoint, [lambda client, _: client.ask("POST", "/v1/topics", {"name": "training", "partitions": 4})])
    run(endpoint, [produce_after_pause, consume], lone)
    run(endpoint, [produce, consume], 50 * scale)
    run(endpoint, [produce, consume] * 32, 5 * scale)
    run(endpoint, [produce], 50 * scale)
    run(endpoint, [produce] * 100, 5 * scale)
    run(endpoint, [produce_with_header] * 32, 5 * scale)
    run(endpoint, [produce_batch] * 2, scale)
    run(endpoint, [consume_batch] * 2, 3 * scale)
    run(endpoint, [lambda client, _: client.ask("GET", TOPIC)])


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def broker(narad: str, env: dict[str, str], counts: pathlib.Path, *flags: str) -> Iterator[int]:
    """Runs a broker on an empty directory, and returns its port. It writes its counts only if it stops cleanly."""
    port = free_port()
    with tempfile.TemporaryDirectory() as data:
        command = [narad, "serve", "--addr", f"127.0.0.1:{port}", "--data-dir", data, *flags]
        with subprocess.Popen(command, env=env | {"LLVM_PROFILE_FILE": f"{counts}/%p.profraw"}) as process:
            try:
                ready = [narad, "--server", f"127.0.0.1:{port}", "server", "ready"]
                until = time.monotonic() + 60
                while subprocess.run(ready, env=env, capture_output=True, check=False).returncode:
                    if process.poll() is not None or time.monotonic() > until:
                        sys.exit(f"{narad} did not start")
                    time.sleep(0.1)
                yield port
            finally:
                process.terminate()
    if process.returncode:
        sys.exit(f"{narad} ended with status {process.returncode}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", type=os.path.abspath)
    parser.add_argument("directory", type=pathlib.Path)
    parser.add_argument("--scale", type=int, default=100, help="the amount of work (default: 100)")
    parser.add_argument("--lone", type=int, help="how many messages find each broker idle (default: 40 times the scale)")
    args = parser.parse_args()
    lone = 40 * args.scale if args.lone is None else args.lone
    # None of the caller's settings may reach the broker: they could name a bucket that is in use.
    env = {"LLVM_PROFILE_FILE": os.devnull, "NARAD_LOG_LEVEL": "error"}

    password = secrets.token_hex()
    login = f"authorization: Basic {base64.b64encode(f'admin:{password}'.encode()).decode()}\r\n"
    with broker(args.narad, env | {"NARAD_ADMIN_PASSWORD": password}, args.directory) as port:
        train_topics(Endpoint(port, login), args.scale, lone)

    sqs = Endpoint(free_port(), "content-type: application/x-amz-json-1.0\r\n")
    with broker(args.narad, env, args.directory, "--dev", "--sqs-addr", f"127.0.0.1:{sqs.port}") as port:
        train_topics(Endpoint(port), args.scale, lone)
        run(sqs, [lambda client, _: client.sqs("CreateQueue", QueueName="queue")])
        run(sqs, [sqs_cycle] * 32, 8 * args.scale)


if __name__ == "__main__":
    main()
