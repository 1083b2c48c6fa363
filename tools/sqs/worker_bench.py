"""Compares the worker of the Python package with boto3 on our SQS: `python3 tools/sqs/worker_bench.py target/dist/narad`.

Each turn has a new broker with a full queue of JSON messages of 256 bytes, and one process that parses and acks them. boto3 receives
and deletes 10 at a time, without checking its parameters, and with the number of threads that was fastest in a trial. Our worker has
its defaults, and reads the queue's topic over `/v1`.
"""

import argparse
import os
import statistics
import subprocess
import sys

import installs
from brokers import client_env, request, running, sqs_call
from rig import require

PACKAGE = installs.HERE.parent.parent / "python"
THREADS = [1, 2, 3, 4, 8, 16]
DEFAULT_CONCURRENCY = 16
# The queue has so many messages more than a turn takes, so that no receive waits.
SPARE = 2000


def rate(narad: str, kind: str, jobs: int, concurrency: int) -> float:
    pins = PACKAGE / "tests/pins.txt"
    python = installs.python() if kind == "boto3" else installs.venv("narad", pins.read_text(), "--no-deps", "--requirement", pins)
    with running(narad) as broker:
        url = sqs_call(broker.sqs_port, "CreateQueue", QueueName="bench", Attributes={"VisibilityTimeout": "600"})["QueueUrl"]
        for _ in range((jobs + SPARE) // 1000):
            request(broker.port, "POST", "/v1/topics/bench/produce/batch", {"messages": [{"payload": {"text": "x" * 244}}] * 1000})
        address = broker.endpoint if kind == "boto3" else f"http://127.0.0.1:{broker.port}"
        command = [str(python), str(installs.HERE / "workers.py"), kind, address, "bench", str(jobs), str(concurrency)]
        env = {**client_env(broker.endpoint), "PYTHONPATH": str(PACKAGE / "src")}
        done, seconds = subprocess.run(command, env=env, stdout=subprocess.PIPE, check=True).stdout.split()

        names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        left = sum(map(int, sqs_call(broker.sqs_port, "GetQueueAttributes", QueueUrl=url, AttributeNames=names)["Attributes"].values()))
        require(int(done) >= jobs and int(done) + left == jobs + SPARE, f"{kind} has acked its {int(done)} jobs, and {left} are left")
    print(f"{kind} with {concurrency}: {int(done) / float(seconds):,.0f} jobs a second", file=sys.stderr)
    return int(done) / float(seconds)


def spread(values: list[float], form: str) -> str:
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("--rounds", type=int, default=5, help="how many turns each worker has (5)")
    parser.add_argument("--thousands", type=int, default=20, help="how many thousand jobs a turn has (20)")
    options = parser.parse_args()
    jobs = 1000 * options.thousands

    threads = max(THREADS, key=lambda threads: rate(options.narad, "boto3", jobs, threads))
    workers = {
        f"boto3, threads: {threads}": ("boto3", threads),
        "`narad.Client`": ("blocking", DEFAULT_CONCURRENCY),
        "`narad.AsyncClient`": ("async", DEFAULT_CONCURRENCY),
    }
    rates: dict[str, list[float]] = {name: [] for name in workers}
    for _ in range(options.rounds):
        for name, (kind, concurrency) in workers.items():
            rates[name].append(rate(options.narad, kind, jobs, concurrency))

    print("| worker | jobs a second: median (lowest to highest) | against boto3, round by round |\n| --- | --- | --- |")
    of_boto3 = next(iter(rates.values()))
    for name, its in rates.items():
        print(f"| {name} | {spread(its, ',.0f')} | {spread([one / other for one, other in zip(its, of_boto3, strict=True)], '.2f')} |")


if __name__ == "__main__":
    main()
