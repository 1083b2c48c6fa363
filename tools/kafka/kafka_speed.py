"""Measures the Kafka front end against the mock cluster of librdkafka, and against `/v1`. `bash tools/figures kafka` runs it."""

import argparse
import collections
import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

from kafka_broker import Broker, require, running
from kafka_delay import kafka_delay, v1_delay
from kafka_speed_jobs import PARTITIONS, RECORDS, V1, VALUE, Kafka

KCAT_RECORDS = 1_000_000
# What a row says, the form of its results, its measurement, and the one that it is compared with.
ROWS = [
    ("`kcat -P`, records a second, against the mock cluster", "{:,.0f}", "kcat", "mock"),
    ("the same with keys and 60 partitions, against 6 without", "{:,.0f}", "keys", "kcat"),
    ("produce in batches of 1,000, µs of CPU, against `/v1`", "{:.2f}", "Kafka produce", "V1 produce"),
    ("fetch from the start", "{:.2f}", "Kafka fetch", "V1 fetch"),
    ("share fetch and accept, 100 at a time", "{:.2f}", "Kafka lease", "V1 lease"),
    ("from a produce to a waiting consumer, median in ms", "{:.2f}", "kafka_delay", "v1_delay"),
]


@contextlib.contextmanager
def mock_cluster(topic: str) -> Iterator[str]:
    command = [sys.executable, str(pathlib.Path(__file__).with_name("kafka_mock.py")), topic, str(PARTITIONS)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as mock:
        address = mock.stdout.readline().strip() if mock.stdout else ""
        require(address, "the mock cluster starts")
        yield address


def kcat_rate(address: str, topic: str, lines: pathlib.Path, *more: str) -> float:
    """kcat fails unless each record is answered without an error."""
    command = ["kcat", "-q", "-F", os.devnull, "-b", address, "-P", "-t", topic, "-X", "enable.idempotence=true", "-l", str(lines), *more]
    begun = time.perf_counter()
    subprocess.run(command, check=True)
    return KCAT_RECORDS / (time.perf_counter() - begun)


def cpu_for_a_record(broker: Broker, job: Callable[[], None]) -> float:
    """Returns the broker's processor time in µs."""
    # What `clock_getcpuclockid` returns on Linux.
    clock = (~broker.child.pid << 3 | 2) if broker.child else -1
    before = time.clock_gettime(clock)
    job()
    return (time.clock_gettime(clock) - before) * 1e6 / RECORDS


def with_kcat(narad: str, inputs: pathlib.Path, name: str) -> dict[str, float]:
    if name == "mock":
        with mock_cluster(name) as address:
            return {name: kcat_rate(address, name, inputs / "kcat")}
    partitions, more = (10 * PARTITIONS, ["-K", ":"]) if name == "keys" else (PARTITIONS, [])
    with running(narad) as broker:
        return {name: kcat_rate(broker.target.address, broker.create(name, partitions=partitions), inputs / name, *more)}


def with_client(narad: str, client: type[Kafka] | type[V1]) -> dict[str, float]:
    with running(narad) as broker:
        bulk = client(broker, broker.create("bulk", partitions=PARTITIONS))
        results = {job.__name__: cpu_for_a_record(broker, job) for job in (bulk.produce, bulk.fetch, bulk.lease)}
    return {f"{client.__name__} {job}": result for job, result in results.items()}


def waiting(narad: str, delay: Callable[[Broker, str], float]) -> dict[str, float]:
    with running(narad) as broker:
        return {delay.__name__: delay(broker, broker.create("single", partitions=PARTITIONS)) * 1000}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()

    results = collections.defaultdict[str, list[float]](list)
    with tempfile.TemporaryDirectory(prefix="narad-kafka-") as directory:
        inputs = pathlib.Path(directory)
        (inputs / "kcat").write_bytes((VALUE + b"\n") * KCAT_RECORDS)
        (inputs / "keys").write_bytes(b"".join(b"%d:%s\n" % (number, VALUE) for number in range(KCAT_RECORDS)))
        os.sync()
        for number in range(options.rounds):
            order = -1 if number % 2 else 1
            turns = [with_kcat(options.narad, inputs, name) for name in ["mock", "kcat", "keys"][::order]]
            turns += [with_client(options.narad, client) for client in (Kafka, V1)[::order]]
            turns += [waiting(options.narad, delay) for delay in (kafka_delay, v1_delay)[::order]]
            for name, result in (pair for turn in turns for pair in turn.items()):
                results[name].append(result)

    print("| what | result | compared with | ratio (lowest to highest) |\n| --- | --- | --- | --- |")
    for what, form, ours, other in ROWS:
        ratios = [one / base for one, base in zip(results[ours], results[other], strict=True)]
        medians = " | ".join(form.format(statistics.median(results[name])) for name in (ours, other))
        print(f"| {what} | {medians} | {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")


if __name__ == "__main__":
    main()
