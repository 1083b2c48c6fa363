"""Clients of one queue, over `/v1` and with boto3. Each call is one request, and `Retry` says that it may be repeated."""

import dataclasses
import http.client
import json
import threading
from typing import Any, Protocol

import boto3  # type: ignore[import-not-found]
import botocore.config  # type: ignore[import-not-found]
import botocore.exceptions  # type: ignore[import-not-found]
from brokers import ACCOUNT, Key
from deployment import Deployment
from proxies import Route
from rig import Failure, require

WAIT_SECONDS = 10
# Longer than the proxies wait for an answer.
TIMEOUT_SECONDS = 70
# Threads must not make clients of boto3 at the same time.
BOTO_LOCK = threading.Lock()


class Retry(Exception):
    """A request got no answer, or a status of 500 or more. It may have been done."""


class LeaseGone(Failure):
    """The broker has refused an ack."""


@dataclasses.dataclass(frozen=True)
class Job:
    """A leased message."""

    id: str
    receipt: str


class Caller(Protocol):
    """A client for one thread."""

    def create(self, lease_seconds: int) -> None:
        """Creates the queue. A job whose first lease ends without an ack goes to the topic `dead`."""

    def send(self, number: int, padding: str) -> str:
        """Returns the id that the job has for workers."""

    def receive(self) -> Job | None: ...

    def ack(self, job: Job) -> None: ...


def boto_client(service: str, endpoint: str, key: Key, tries: int = 1) -> Any:
    """Returns a client. By default it repeats no request, so that its caller sees each failure."""
    config = botocore.config.Config(retries={"total_max_attempts": tries}, read_timeout=TIMEOUT_SECONDS)
    keys = {"aws_access_key_id": key.access_key_id, "aws_secret_access_key": key.secret_access_key}
    with BOTO_LOCK:
        return boto3.client(service, "us-east-1", endpoint_url=endpoint, config=config, **keys)


class V1:
    """A client of `/v1`. The topic `ordered` keeps the order of each key."""

    def __init__(self, deployment: Deployment, route: Route, queue: str) -> None:
        self.login, self.route, self.queue = deployment.login, route, queue
        self.connection = http.client.HTTPConnection("127.0.0.1", route.port, timeout=TIMEOUT_SECONDS)
        self.requests = 0

    def request(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        content = None if body is None else json.dumps(body)
        try:
            self.connection.request(method, f"/v1/topics{path}", content, {**self.login, **(headers or {})})
            answer = self.connection.getresponse()
            text = answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise Retry(repr(error)) from error
        self.requests += 1
        if self.requests % self.route.requests_per_connection == 0:
            self.connection.close()
        if answer.status >= 300:
            kind = Retry if answer.status >= 500 else LeaseGone if answer.status == 410 else Failure
            raise kind(f"{answer.status} {' '.join(text.split())}")
        return json.loads(text) if text else None

    def create(self, lease_seconds: int) -> None:
        topic = {"name": self.queue, "partitions": 2, "ordered": self.queue == "ordered", "retention": "consumed", "spread": True}
        self.request("POST", "", topic | {"visibility_timeout_ms": lease_seconds * 1000, "dead_letter": "dead", "max_deliveries": 1})

    def send(self, number: int, padding: str) -> str:
        path = f"/{self.queue}/produce?key={number % 10}"
        self.request("POST", path, {"id": str(number), "padding": padding}, {"Idempotency-Key": str(number)})
        return str(number)

    def receive(self) -> Job | None:
        message = self.request("GET", f"/{self.queue}/consume?wait={WAIT_SECONDS}s")
        return Job(message["payload"]["id"], message["receipt_handle"]) if message else None

    def ack(self, job: Job) -> None:
        self.request("POST", f"/{self.queue}/ack?receipt_handle={job.receipt}")


class Sqs:
    """A client of SQS. A standard queue may store a repeated send again, so there a job is a message, not a body."""

    def __init__(self, deployment: Deployment, route: Route, queue: str) -> None:
        self.route, self.queue, self.is_fifo = route, queue, queue.endswith(".fifo")
        self.endpoint = f"http://127.0.0.1:{route.sqs_port}"
        self.sqs = boto_client("sqs", self.endpoint, deployment.key)
        self.url, self.requests = "", 0

    def request(self, action: str, **parameters: object) -> Any:
        try:
            return getattr(self.sqs, action)(**parameters)
        except (botocore.exceptions.ConnectionError, botocore.exceptions.HTTPClientError) as error:
            raise Retry(repr(error)) from error
        except botocore.exceptions.ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            raise (Retry if status >= 500 else Failure)(f"{status} {' '.join(str(error).split())}") from error
        finally:
            self.requests += 1
            if self.requests % self.route.requests_per_connection == 0:
                self.sqs.close()

    def on_queue(self, action: str, **parameters: object) -> Any:
        if not self.url:
            self.url = self.request("get_queue_url", QueueName=self.queue)["QueueUrl"]
            require(self.url.startswith(f"{self.endpoint}/"), f"the URL {self.url} begins with the endpoint {self.endpoint}")
        return self.request(action, QueueUrl=self.url, **parameters)

    def create(self, lease_seconds: int) -> None:
        dead = f"arn:aws:sqs:us-east-1:{ACCOUNT}:dead{'.fifo' if self.is_fifo else ''}"
        policy = json.dumps({"deadLetterTargetArn": dead, "maxReceiveCount": 1})
        attributes = {"VisibilityTimeout": str(lease_seconds), "RedrivePolicy": policy}
        self.request("create_queue", QueueName=self.queue, Attributes=attributes | ({"FifoQueue": "true"} if self.is_fifo else {}))

    def send(self, number: int, padding: str) -> str:
        fifo = {"MessageGroupId": str(number % 10), "MessageDeduplicationId": str(number)} if self.is_fifo else {}
        sent = self.on_queue("send_message", MessageBody=f"{number} {padding}", **fifo)
        return str(number if self.is_fifo else sent["MessageId"])

    def receive(self) -> Job | None:
        for message in self.on_queue("receive_message", WaitTimeSeconds=WAIT_SECONDS).get("Messages", []):
            return Job(message["Body"].split()[0] if self.is_fifo else message["MessageId"], message["ReceiptHandle"])
        return None

    def ack(self, job: Job) -> None:
        self.on_queue("delete_message", ReceiptHandle=job.receipt)
