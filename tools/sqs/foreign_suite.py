"""A pytest plugin that points the test suite of another project at our broker. It changes no test.

`AWS_ENDPOINT_URL` names the broker, and `EXPECTED_FAILURES` a file with lines of the form `TEST: REASON`.
"""

import os
import pathlib
import sys
import urllib.parse
from typing import Any

import pytest
from brokers import ACCOUNT, sqs_call

PORT = urllib.parse.urlsplit(os.environ["AWS_ENDPOINT_URL"]).port or 0


def refuse_other_addresses(event: str, arguments: tuple[Any, ...]) -> None:
    """Fails a test before it looks up or connects to anything but the broker."""
    if event in ("socket.connect", "socket.getaddrinfo"):
        address = arguments[1] if event == "socket.connect" else arguments[:2]
        if address != ("127.0.0.1", PORT):
            pytest.fail(f"the test asks for {address}, which is not the broker")


def name_the_host_of_moto(request: Any, **_: object) -> None:
    """Sets the header `Host` that moto's tests expect in queue URLs. The request still goes to the broker's free port."""
    del request.headers["Host"]
    request.headers["Host"] = "localhost:5000"


def pytest_configure() -> None:
    sys.addaudithook(refuse_other_addresses)
    if os.environ.get("TEST_SERVER_MODE"):
        import botocore.handlers  # type: ignore[import-not-found]
        import moto.core  # type: ignore[import-not-found]

        moto.core.DEFAULT_ACCOUNT_ID = ACCOUNT
        botocore.handlers.BUILTIN_HANDLERS.append(("before-sign.sqs", name_the_host_of_moto))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Marks the expected failures. One that passes is a failure, so that the list stays true."""
    lines = pathlib.Path(os.environ["EXPECTED_FAILURES"]).read_text().splitlines()
    reasons = dict(line.split(": ", 1) for line in lines if line and not line.startswith("#"))
    for item in items:
        if reason := reasons.get(item.name):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


@pytest.fixture
def account_id() -> str:
    """Replaces moto's fixture, which asks STS."""
    return ACCOUNT


@pytest.fixture(autouse=True)
def no_queues() -> None:
    """Replaces moto's reset call."""
    while urls := sqs_call(PORT, "ListQueues").get("QueueUrls"):
        for url in urls:
            sqs_call(PORT, "DeleteQueue", QueueUrl=url)
