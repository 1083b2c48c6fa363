"""Runs kafka-python's own integration tests. The table in `docs/internals/kafka-clients.md` lists those that must fail."""

import concurrent.futures
import os
import pathlib
import re
import subprocess
import sys
import tempfile
from xml.etree import ElementTree

from kafka_broker import Broker, Failure, require

HERE = pathlib.Path(__file__).resolve().parent
PAGE = HERE.parent.parent / "docs/internals/kafka-clients.md"
# `.ci/kafka` unpacks the source archive there. It goes with the virtual environment when the pins change.
SOURCE = pathlib.Path(sys.prefix, "kafka-python")
# The files for SASL and TLS start brokers of their own.
FILES = [f"test/integration/test_{name}_integration.py" for name in ("admin", "consumer", "producer")]
# kafka-python takes Narad for this version of Kafka, by its list of requests. One of the tests checks that.
VERSION = "3.8.0"
# The tests expect these settings of their own broker.
SETTINGS = {"NARAD_TOPIC_DEFAULT_PARTITIONS": "4"}
LEAST_PASSED = 40
# Some tests give an answer only 500 ms, which a busy machine can miss.
ATTEMPTS = 3
# How long one run of pytest may take, in seconds.
DEADLINE = 240


def pytest(broker: Broker, test: str) -> dict[str, str]:
    """Runs a file or one test. Returns the failure of each test that has run, by its id. It is empty if the test has passed."""
    # The fixtures need a directory of Kafka, even for a broker that runs already.
    env = {"KAFKA_URI": f"kafka://{broker.target.address}", "KAFKA_VERSION": VERSION, "KAFKA_ROOT": os.sep, "PYTHONPATH": str(HERE)}
    with tempfile.NamedTemporaryFile() as report:
        command = [sys.executable, "-B", "-m", "pytest", "-p", "kafka_python_plugin", "-p", "no:cacheprovider", "--tb=short"]
        command += ["-o", "addopts=", "-o", "log_level=WARNING", f"--junit-xml={report.name}", test]
        done = subprocess.run(command, cwd=SOURCE, env=env, capture_output=True, text=True, timeout=DEADLINE, check=False)
        if done.returncode not in (0, 1):
            raise Failure(f"pytest has ended with status {done.returncode}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        cases = [case for case in ElementTree.parse(report.name).iter("testcase") if case.find("skipped") is None]
    file = test.partition("::")[0]
    return {f"{file}::{case.get('name')}": "".join(ElementTree.tostring(fault, "unicode", method="text") for fault in case) for case in cases}


def suite(broker: Broker) -> None:
    """kafka-python's own integration tests pass, except those for which the docs give a reason."""
    listed = set(re.findall(r"^\| `(test_\w+)` \|", PAGE.read_text(), re.MULTILINE))
    # The tests mostly wait.
    with concurrent.futures.ThreadPoolExecutor() as pool:
        failures = {test: text for file in pool.map(lambda file: pytest(broker, file), FILES) for test, text in file.items()}
    for _ in range(ATTEMPTS - 1):
        for test in [test for test, text in failures.items() if text and name_of(test) not in listed]:
            print(f"kafka: suite: {name_of(test)} runs again after: {failures[test].splitlines()[-1]}", flush=True)
            failures |= pytest(broker, test)

    failed = {name_of(test): text for test, text in failures.items() if text}
    unlisted = "".join(f"\n{name}:\n{text}" for name, text in failed.items() if name not in listed)
    require(not unlisted, f"each test passes, unless {PAGE.name} lists it:{unlisted}")
    require(listed == set(failed), f"each test that {PAGE.name} lists fails: {sorted(listed - set(failed))}")
    passed = len(failures) - len(failed)
    require(passed >= LEAST_PASSED, f"at least {LEAST_PASSED} tests pass: only {passed}")
    print(f"kafka: suite: {passed} of kafka-python's {len(failures)} tests pass", flush=True)


def name_of(test: str) -> str:
    return test.partition("::")[2]
