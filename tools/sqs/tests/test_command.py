"""The AWS CLI. `AWS_COMMAND` names version 2, which speaks the JSON protocol. Without it, version 1 speaks the query protocol."""

import json
import os
import subprocess
import sys

from brokers import Broker, Key, client_env

# The last version that speaks the query protocol has a bare `%` in the help of its options, which argparse refuses.
VERSION_1 = """
import sys, awscli.arguments, awscli.clidriver
awscli.arguments.CLIArgument.documentation = ""
sys.exit(awscli.clidriver.main())
"""


def test_the_command_sends_receives_and_deletes(broker: Broker, key: Key) -> None:
    program = os.environ.get("AWS_COMMAND")

    def aws(*arguments: str) -> subprocess.CompletedProcess[str]:
        env = {**client_env(broker.endpoint, key, broker.ca_file), "PYTHONPATH": os.environ.get("PYTHONPATH", ""), "HOME": str(broker.dir)}
        command = [*([program] if program else [sys.executable, "-c", VERSION_1]), "--endpoint-url", broker.endpoint, "sqs", *arguments]
        return subprocess.run(command, env=env, capture_output=True, text=True, check=False)

    url = json.loads(aws("create-queue", "--queue-name", "command").stdout)["QueueUrl"]
    aws("send-message", "--queue-url", url, "--message-body", "a & b").check_returncode()
    [message] = json.loads(aws("receive-message", "--queue-url", url).stdout)["Messages"]
    aws("delete-message", "--queue-url", url, f"--receipt-handle={message['ReceiptHandle']}").check_returncode()
    refused = aws("get-queue-url", "--queue-name", "none", "--debug").stderr

    assert message["Body"] == "a & b"
    assert "An error occurred (AWS.SimpleQueueService.NonExistentQueue)" in refused
    assert ("AmazonSQS.GetQueueUrl" if program else "<ErrorResponse") in refused
