"""Stands between a client and its server, and lets a test see, change, hold or lose each request and answer."""

import contextlib
import dataclasses
import http.client
import http.server
import itertools
import threading
from collections.abc import Callable


@dataclasses.dataclass
class Request:
    method: str
    # With the query.
    path: str
    headers: dict[str, str]
    body: bytes


@dataclasses.dataclass
class Answer:
    status: int
    body: bytes = b""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)


class Relay(http.server.ThreadingHTTPServer):
    """Listens on loopback, and sends requests to the loopback `ports` in turn."""

    request_queue_size = 128

    def __init__(self, *ports: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.ports = itertools.cycle(ports)
        self.requests = list[Request]()
        # Gives the answer to a request. After `None`, the client's connection closes without one.
        self.answer: Callable[[Request], Answer | None] = self.forward
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def forward(self, request: Request) -> Answer | None:
        connection = http.client.HTTPConnection("127.0.0.1", next(self.ports), timeout=60)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            connection.request(request.method, request.path, request.body or None, request.headers)
            answer = connection.getresponse()
            headers = {name: value for name in ("Content-Type", "Retry-After") if (value := answer.getheader(name))}
            return Answer(answer.status, answer.read(), headers)
        return None

    def end(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Relay

    def relay(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = Request(self.command, self.path, {name.lower(): value for name, value in self.headers.items()}, body)
        self.server.requests.append(request)
        if not (answer := self.server.answer(request)):
            self.close_connection = True
            return
        self.send_response_only(answer.status)
        for name, value in {**answer.headers, "Content-Length": str(len(answer.body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer.body)

    do_GET = do_POST = do_PATCH = do_DELETE = relay

    def handle(self) -> None:
        # The client may be gone.
        with contextlib.suppress(OSError):
            super().handle()
