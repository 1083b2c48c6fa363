"""A real broker for the console's tests, and requests to it as another client would send them."""

import base64
import contextlib
import json
import pathlib
import ssl
import urllib.request
from collections.abc import Iterator
from typing import Any

from rig import Process, free_port, wait_until

ADMIN = "admin"
PASSWORD = "a-password-to-click"


class Broker(Process):
    """A single broker with security on. With a certificate and its key in `tls`, it speaks only TLS."""

    def __init__(self, root: pathlib.Path, name: str, narad: str, tls: tuple[pathlib.Path, pathlib.Path] | None = None) -> None:
        self.narad = narad
        self.addr = f"127.0.0.1:{free_port()}"
        self.kafka = f"127.0.0.1:{free_port()}"
        self.url = f"{'https' if tls else 'http'}://{self.addr}"
        self.trust = ssl.create_default_context(cafile=tls[0]) if tls else None
        env = {"NARAD_ADMIN_PASSWORD": PASSWORD, "NARAD_LOG_LEVEL": "warn"}
        if tls:
            env |= {"NARAD_HTTP_TLS_CERT_FILE": str(tls[0]), "NARAD_HTTP_TLS_KEY_FILE": str(tls[1])}
        super().__init__(root, name, [narad, "serve", "--addr", self.addr, "--kafka-addr", self.kafka, "--data-dir", "data"], env)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self.start()
        try:
            wait_until("the broker is ready", lambda: self.request("GET", "/readyz"))
            yield
        except BaseException:
            print("console: failed. The end of the broker's log:", *self.log.read_text().splitlines()[-20:], sep="\n")
            raise
        finally:
            self.end()

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Sends bytes as they are, and another body as JSON."""
        credentials = base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        asked = urllib.request.Request(self.url + path, data, {"Authorization": f"Basic {credentials}"}, method=method)
        with urllib.request.urlopen(asked, timeout=60, context=self.trust) as answer:
            return json.loads(answer.read() or "null")

    def topic(self, name: str, messages: list[dict[str, Any]], **settings: object) -> None:
        """Creates a topic that has one partition with these messages. A lease outlasts the test."""
        self.request("POST", "/v1/topics", {"name": name, "partitions": 1, "visibility_timeout_ms": 600000, **settings})
        for first in range(0, len(messages), 1000):
            self.request("POST", f"/v1/topics/{name}/produce/batch", {"messages": messages[first : first + 1000]})

    def reject(self, topic: str) -> None:
        """Makes the waiting messages of a topic dead letters. The reason is "error" and the payload."""
        for taken in self.request("GET", f"/v1/topics/{topic}/consume?max=100&wait=5s")["messages"]:
            self.request("POST", f"/v1/topics/{topic}/ack?receipt_handle={taken['receipt_handle']}&reject=true&reason=error+{taken['payload']}")

    def kafka_login(self) -> dict[str, object]:
        secrets = {"sasl.username": ADMIN, "sasl.password": PASSWORD}
        return {"bootstrap.servers": self.kafka, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", **secrets}

    def lag(self, topic: str) -> int:
        return sum(partition["lag_messages"] for partition in self.request("GET", f"/v1/topics/{topic}")["partition_stats"])
