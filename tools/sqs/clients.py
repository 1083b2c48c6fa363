"""Makes clients of the botocore that is installed: today's speaks JSON, and 1.31.80 the query protocol."""

import contextlib
import dataclasses
import uuid
from collections.abc import Iterator
from typing import Any

import botocore.config  # type: ignore[import-not-found]
import botocore.exceptions  # type: ignore[import-not-found]
import botocore.session  # type: ignore[import-not-found]
import pytest
from brokers import Broker, Key

SESSION = botocore.session.get_session()


def client(broker: Broker, key: Key | None = None, region: str = "us-east-1") -> Any:
    """Returns a client that repeats no request, so that a test sees each failure."""
    key = key or Key()
    return SESSION.create_client(
        "sqs",
        region_name=region,
        endpoint_url=broker.endpoint,
        verify=str(broker.ca_file) if broker.ca_file else None,
        aws_access_key_id=key.access_key_id,
        aws_secret_access_key=key.secret_access_key,
        config=botocore.config.Config(retries={"total_max_attempts": 1}, signature_version="v4"),
    )


@contextlib.contextmanager
def refused(code: str, status: int = 400) -> Iterator[None]:
    """Expects an error. `code` is that of the query protocol, which botocore also reports for JSON."""
    with pytest.raises(botocore.exceptions.ClientError) as raised:
        yield
    answer = raised.value.response
    assert (answer["Error"]["Code"], answer["ResponseMetadata"]["HTTPStatusCode"]) == (code, status), answer["Error"]


@dataclasses.dataclass
class Queue:
    """A queue, and short forms of the calls that most tests need."""

    sqs: Any
    url: str

    @staticmethod
    def create(sqs: Any, **attributes: str) -> Queue:
        name = f"q-{uuid.uuid4().hex}{'.fifo' if 'FifoQueue' in attributes else ''}"
        return Queue(sqs, sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"])

    @property
    def name(self) -> str:
        return self.url.rpartition("/")[2]

    def send(self, body: str, **parameters: object) -> Any:
        return self.sqs.send_message(QueueUrl=self.url, MessageBody=body, **parameters)

    def receive(self, **parameters: object) -> list[Any]:
        """Receives up to 10 messages with all their attributes."""
        defaults = {"MaxNumberOfMessages": 10, "AttributeNames": ["All"], "MessageAttributeNames": ["All"]}
        return list(self.sqs.receive_message(QueueUrl=self.url, **{**defaults, **parameters}).get("Messages", []))

    def bodies(self, **parameters: object) -> list[str]:
        return [message["Body"] for message in self.receive(**parameters)]

    def delete(self, message: Any) -> None:
        self.sqs.delete_message(QueueUrl=self.url, ReceiptHandle=message["ReceiptHandle"])

    def hide(self, message: Any, seconds: int) -> None:
        self.sqs.change_message_visibility(QueueUrl=self.url, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=seconds)

    def attributes(self) -> dict[str, str]:
        return dict(self.sqs.get_queue_attributes(QueueUrl=self.url, AttributeNames=["All"])["Attributes"])

    def counts(self) -> dict[str, int]:
        """Returns how many messages are `visible`, `leased` and `delayed`. It leaves out what is 0."""
        attributes, endings = self.attributes(), {"visible": "", "leased": "NotVisible", "delayed": "Delayed"}
        return {state: count for state, ending in endings.items() if (count := int(attributes[f"ApproximateNumberOfMessages{ending}"]))}
