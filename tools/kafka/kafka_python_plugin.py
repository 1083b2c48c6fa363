"""A pytest plugin that points kafka-python's integration tests at our broker. It changes no test.

`KAFKA_URI` names the broker.
"""

import os
import sys
import types
import urllib.parse
from typing import Any

import pytest

PORT = urllib.parse.urlsplit(os.environ["KAFKA_URI"]).port


def refuse_other_addresses(event: str, arguments: tuple[Any, ...]) -> None:
    """Fails a test before it starts a program, or looks up or connects to anything but the broker."""
    if event in ("subprocess.Popen", "os.system"):
        pytest.fail(f"the test starts {arguments[0]}")
    if event in ("socket.connect", "socket.getaddrinfo"):
        address = arguments[1] if event == "socket.connect" else arguments[:2]
        if address != ("127.0.0.1", PORT):
            pytest.fail(f"the test asks for {address}, which is not the broker")


sys.addaudithook(refuse_other_addresses)
# The source archive lacks two files. Without `test/__init__.py`, Python finds its own package `test`.
package = sys.modules["test"] = types.ModuleType("test")
package.__path__ = [os.path.abspath("test")]
# The fixtures need `test/service.py` only to start Kafka.
service = sys.modules["test.service"] = types.ModuleType("test.service")
vars(service).update(ExternalService=lambda _host, _port: None, SpawnedService=None)
