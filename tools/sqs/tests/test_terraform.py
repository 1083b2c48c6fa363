"""OpenTofu manages the queues of `queues.tf`. `TOFU_COMMAND` names the program, and `TOFU_PLUGINS` the directory of its provider."""

import json
import os
import pathlib
import shutil
import subprocess

from brokers import Broker, client_env
from clients import Queue, client


def test_queues_are_created_changed_and_destroyed(secure: Broker, tmp_path: pathlib.Path) -> None:
    key = secure.user("terraform", "create:jobs*", "produce:jobs-dead")
    sqs = client(secure, key)
    env = {**client_env(secure.endpoint, key), "HOME": str(tmp_path), "TF_INPUT": "0", "TF_VAR_endpoint": secure.endpoint}

    def tofu(*arguments: str) -> None:
        subprocess.run([os.environ["TOFU_COMMAND"], *arguments, "-no-color"], env=env, cwd=tmp_path, check=True)

    def apply(*variables: str) -> None:
        tofu("apply", "-auto-approve", *variables)
        # It fails unless the plan is empty.
        tofu("plan", "-detailed-exitcode", *variables)

    shutil.copy(pathlib.Path(__file__).with_name("queues.tf"), tmp_path)
    # Under the name `localhost`, the provider can come only from this directory.
    [installed] = pathlib.Path(os.environ["TOFU_PLUGINS"]).iterdir()
    shutil.copytree(installed, tmp_path / "plugins/localhost", copy_function=os.symlink)
    tofu("init", "-plugin-dir=plugins")

    apply()
    jobs, dead, fifo = (Queue(sqs, sqs.get_queue_url(QueueName=name)["QueueUrl"]) for name in ("jobs", "jobs-dead", "jobs.fifo"))
    assert sqs.list_queue_tags(QueueUrl=jobs.url)["Tags"] == {"team": "shop", "stage": "test"}
    assert json.loads(dead.attributes()["RedriveAllowPolicy"])["sourceQueueArns"] == [jobs.attributes()["QueueArn"]]

    apply("-var=changed=true")
    assert sqs.list_queue_tags(QueueUrl=jobs.url)["Tags"] == {"team": "billing"}
    assert jobs.attributes()["VisibilityTimeout"] == "90"
    assert json.loads(jobs.attributes()["RedrivePolicy"])["maxReceiveCount"] == 5
    assert fifo.attributes()["ContentBasedDeduplication"] == "true"

    tofu("destroy", "-auto-approve")
    assert "QueueUrls" not in sqs.list_queues()
