"""Tests the SQS front end with clients made by others. `bash .ci/sqs [PART...]` runs it. Without a part, these run:

  moto    moto's own SQS tests, as a server test. expected/moto.txt lists those that fail
  kombu   kombu's own integration tests. expected/kombu.txt lists those that fail
  boto3   our tests with boto3 (JSON protocol): under --dev, with signatures, and over TLS
  query   the same tests with botocore 1.31.80 (query protocol), and the AWS CLI 1
  cli     the AWS CLI 2: under --dev, and with signatures over TLS
  node    our tests with @aws-sdk/client-sqs and sqs-consumer: under --dev, and with signatures over TLS
  celery  Celery does every task while workers and brokers are killed. NARAD_SEED repeats a plan of kills

These run only when they are named:

  rust       our test with aws-sdk-sqs, with signatures. The SDK takes minutes to compile
  terraform  OpenTofu creates, changes and destroys queues. Its AWS provider takes 1.3 GB

Longer runs: `bash .ci/sqs celery --tasks 10000`, also with `--nodes 3`, which needs etcd and SeaweedFS as `.ci/cluster` does.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from xml.etree import ElementTree

import installs
from brokers import client_env, running
from installs import HERE, Missing

# How many of moto's tests must pass.
MOTO_MINIMUM = 130
# How long a suite may take, in seconds. The slowest is `terraform`, whose provider waits for more than six minutes in all.
DEADLINE = 1200


@dataclasses.dataclass
class Result:
    passed: int = 0
    failed: int = 0
    expected_failures: int = 0
    skipped: int = 0
    # What the part has to say: all of its output if it has failed.
    text: str = ""

    def __add__(self, other: Result) -> Result:
        return Result(*(one + two for one, two in zip(dataclasses.astuple(self), dataclasses.astuple(other), strict=True)))


def suite(command: Callable[[pathlib.Path], list[str]], env: dict[str, str], cwd: pathlib.Path) -> Result:
    """Runs a test runner, and counts its tests. `command` gets the path at which the runner must write a JUnit report."""
    result = Result()
    with tempfile.TemporaryDirectory() as scratch:
        report = pathlib.Path(scratch, "report.xml")
        with subprocess.Popen(command(report), env=env, cwd=cwd, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as runner:
            try:
                text = runner.communicate(timeout=DEADLINE)[0]
            except subprocess.TimeoutExpired:
                # pytest then ends its fixtures, and with them their brokers.
                runner.send_signal(signal.SIGINT)
                text = f"{runner.communicate()[0]}\nThe suite was stopped after {DEADLINE} s.\n"
        cases = list(ElementTree.parse(report).iter("testcase")) if report.exists() else []
    # kombu marks some tests to be repeated if they fail. Each attempt is in the report, and the last one counts.
    for case in {(case.get("classname"), case.get("name")): case for case in cases}.values():
        if case.find("failure") is not None or case.find("error") is not None:
            result.failed += 1
        elif (skipped := case.find("skipped")) is None:
            result.passed += 1
        elif skipped.get("type") == "pytest.xfail":
            result.expected_failures += 1
        else:
            result.skipped += 1
    if runner.returncode or result.failed or not result.passed:
        result.failed, result.text = max(result.failed, 1), text
    return result


def pytest(arguments: list[str], env: dict[str, str], cwd: pathlib.Path) -> Result:
    command = [str(installs.python()), "-m", "pytest", "-q", "--tb=short", "--color=no", "--disable-warnings", "-p", "no:cacheprovider"]
    return suite(lambda report: [*command, f"--junit-xml={report}", *arguments], env, cwd)


def foreign_suite(narad: str, name: str, version: str, arguments: list[str], env: dict[str, str]) -> Result:
    source = installs.source(name, version)
    with running(narad) as broker:
        env = {**env, **client_env(broker.endpoint), "PYTHONPATH": str(HERE), "EXPECTED_FAILURES": str(HERE / f"expected/{name}.txt")}
        # The names under which the two suites look for their server.
        env |= {"TEST_SERVER_MODE_ENDPOINT": broker.endpoint, "SQS_HOST": "127.0.0.1", "SQS_PORT": str(broker.sqs_port)}
        return pytest(["-p", "foreign_suite", "--noconftest", *arguments], env, source)


def moto(options: argparse.Namespace) -> Result:
    # The other files test moto's own process, or need IAM, STS, Lambda or CloudFormation.
    files = ["tests/test_sqs/test_sqs.py", "tests/test_sqs/test_sqs_message_attributes.py"]
    result = foreign_suite(options.narad, "moto", installs.MOTO, files, {"TEST_SERVER_MODE": "true", "MOTO_CALL_RESET_API": "false"})
    if result.passed < MOTO_MINIMUM:
        result += Result(failed=1, text=f"Fewer than {MOTO_MINIMUM} tests have passed.\n")
    return result


def kombu(options: argparse.Namespace) -> Result:
    # The tests `test_failed_…` call a fixed port at which they hope that nothing listens. They never reach the broker.
    return foreign_suite(options.narad, "kombu", installs.KOMBU, ["t/integration/test_sqs.py", "-k", "not test_failed_"], {})


def own_tests(narad: str, files: list[str], env: dict[str, str]) -> Result:
    """Runs files of `tests/`. They start their brokers, and give each client its endpoint."""
    if not shutil.which("openssl"):
        raise Missing("there is no program `openssl`")
    return pytest([f"tests/{file}" for file in files], {**client_env(None), **env, "NARAD": narad}, HERE)


def boto3(options: argparse.Namespace) -> Result:
    return own_tests(options.narad, ["test_actions.py", "test_security.py", "test_resource.py"], {})


def query(options: argparse.Namespace) -> Result:
    files = ["test_actions.py", "test_security.py", "test_command.py"]
    return own_tests(options.narad, files, {"PYTHONPATH": str(installs.query_clients())})


def cli(options: argparse.Namespace) -> Result:
    return own_tests(options.narad, ["test_command.py"], {"AWS_COMMAND": str(installs.aws_cli_2())})


def rust(options: argparse.Namespace) -> Result:
    program = installs.rust_client()
    with running(options.narad, security=True) as broker:
        done = subprocess.run([program], env=client_env(broker.endpoint, broker.key("admin")), timeout=DEADLINE, check=False)
    return Result(failed=1) if done.returncode else Result(passed=1)


def node(options: argparse.Namespace) -> Result:
    script, result = installs.node_tests(), Result()

    def command(report: pathlib.Path) -> list[str]:
        reporters = ["--test-reporter=spec", "--test-reporter-destination=stdout", "--test-reporter=junit"]
        return ["node", "--test", *reporters, f"--test-reporter-destination={report}", str(script)]

    for is_secure in (False, True):
        with running(options.narad, security=is_secure, tls=is_secure) as broker:
            key = broker.key("admin") if is_secure else None
            result += suite(command, client_env(broker.endpoint, key, broker.ca_file), script.parent)
    return result


def celery(options: argparse.Namespace) -> Result:
    command = [str(installs.python()), str(HERE / "celery_kills.py"), options.narad, str(options.tasks), str(options.nodes)]
    env = {**client_env(None), "NARAD_SEED": os.environ.get("NARAD_SEED", "")}
    return Result(failed=1) if subprocess.run(command, env=env, check=False).returncode else Result(passed=1)


def terraform(options: argparse.Namespace) -> Result:
    env = {"TOFU_COMMAND": str(installs.tofu()), "TOFU_PLUGINS": str(installs.tofu_plugins())}
    return own_tests(options.narad, ["test_terraform.py"], env)


PARTS = {part.__name__: part for part in (moto, kombu, boto3, query, cli, rust, node, celery, terraform)}


def run_part(name: str, options: argparse.Namespace) -> Result:
    begun = time.monotonic()
    try:
        result = PARTS[name](options)
    except Missing as missing:
        if not os.environ.get("CI_SKIPS"):
            print(f"sqs: {name}: skipped: {missing}", flush=True)
            return Result()
        result = Result(failed=1, text=f"{missing}\n")
    except Exception as error:  # noqa: BLE001 - the other parts still run, and the last line counts this one.
        result = Result(failed=1, text=f"{type(error).__name__}: {error}\n")
    if result.skipped and (skips := os.environ.get("CI_SKIPS")):
        with open(skips, "a") as file:
            file.write(f"sqs: {result.skipped} of the tests of {name}, which skip themselves\n")
    counts = f"{result.passed} passed, {result.failed} failed, {result.expected_failures} failed as expected, {result.skipped} skipped"
    print(f"{result.text}sqs: {name}: {counts}, in {time.monotonic() - begun:.0f} s", flush=True)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument("--tasks", type=int, default=1000, help="how many tasks Celery does (1000)")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3), help="how many brokers Celery uses (1)")
    options = parser.parse_intermixed_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {', '.join(unknown)}")

    parts = options.parts or [name for name in PARTS if name not in ("rust", "terraform")]
    if "rust" in parts:
        # Its build would disturb the suites that measure time. The part reports a failure.
        with contextlib.suppress(Missing, subprocess.CalledProcessError):
            installs.rust_client()
    # The suites mostly wait, so two run at a time. More would disturb those that measure time.
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        total = sum(pool.map(lambda name: run_part(name, options), parts), Result())
    print(f"{total.passed} passed, {total.failed} failed")
    sys.exit(1 if total.failed else 0)


if __name__ == "__main__":
    main()
