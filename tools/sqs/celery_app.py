"""The Celery application of `celery_kills.py`, set up as Celery's manual advises for tasks that must not be lost."""

import os
from typing import Any

import celery  # type: ignore[import-untyped]

QUEUE = "celery"


def record(number: int) -> None:
    """Appends the task's number to the file `DONE_FILE`. That is one write, so a kill cannot tear it."""
    with open(os.environ["DONE_FILE"], "ab", buffering=0) as file:
        file.write(b"%d\n" % number)


def application(endpoint: str) -> Any:
    made = celery.Celery(broker=endpoint.replace("http://", "sqs://"))
    made.conf.update(
        task_default_queue=QUEUE,
        task_acks_late=True,
        task_reject_on_worker_lost=True,
        task_ignore_result=True,
        worker_prefetch_multiplier=10,
        # SQS has no broadcast.
        worker_enable_remote_control=False,
        broker_connection_retry_on_startup=True,
        broker_connection_max_retries=None,
        # The timeout is short, so that the tasks of a killed worker come again soon.
        broker_transport_options={"is_secure": False, "visibility_timeout": 5, "wait_time_seconds": 2, "polling_interval": 0.1},
    )
    made.task(name="record")(record)
    return made


if __name__ == "__main__":
    options = ["--concurrency=2", "--without-gossip", "--without-mingle", "--without-heartbeat", "--loglevel=warning"]
    application(os.environ["AWS_ENDPOINT_URL"]).worker_main(["worker", f"--pool={os.environ['POOL']}", *options])
