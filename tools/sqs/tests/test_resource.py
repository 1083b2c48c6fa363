"""boto3's resources, which most tutorials use."""

import boto3  # type: ignore[import-not-found]
from brokers import Broker, Key


def test_a_resource_sends_receives_and_deletes(broker: Broker, key: Key) -> None:
    session = boto3.Session(key.access_key_id, key.secret_access_key)
    sqs = session.resource("sqs", endpoint_url=broker.endpoint, verify=str(broker.ca_file) if broker.ca_file else None)
    sqs.create_queue(QueueName="resource")

    queue = sqs.get_queue_by_name(QueueName="resource")
    queue.send_message(MessageBody="hello")
    [message] = queue.receive_messages()
    message.delete()

    assert sqs.meta.client.meta.service_model.protocol == "json"
    assert message.body == "hello"
    assert queue.attributes["ApproximateNumberOfMessagesNotVisible"] == "0"
