"""The AWS CLI 1, which speaks the query protocol."""

import json
import os
import subprocess
import sys

from brokers import Broker, Key, client_env
from clients import client


def test_the_command_sends_receives_and_deletes(broker: Broker, key: Key) -> None:
    def aws(*arguments: str) -> subprocess.CompletedProcess[str]:
        env = {**client_env(broker.endpoint, key, broker.ca_file), "PYTHONPATH": os.environ["PYTHONPATH"], "HOME": str(broker.dir)}
        command = [sys.executable, "-m", "awscli", "--endpoint-url", broker.endpoint, "sqs", *arguments]
        return subprocess.run(command, env=env, capture_output=True, text=True, check=False)

    url = json.loads(aws("create-queue", "--queue-name", "command").stdout)["QueueUrl"]
    aws("send-message", "--queue-url", url, "--message-body", "a & b").check_returncode()
    [message] = json.loads(aws("receive-message", "--queue-url", url).stdout)["Messages"]
    aws("delete-message", "--queue-url", url, f"--receipt-handle={message['ReceiptHandle']}").check_returncode()

    assert client(broker, key).meta.service_model.protocol == "query"
    assert message["Body"] == "a & b"
    assert "AWS.SimpleQueueService.NonExistentQueue" in aws("get-queue-url", "--queue-name", "none").stderr
