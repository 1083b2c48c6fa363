"""The check of `kafka-transactions.sh`, which only starts a class."""

import re
import subprocess

from kafka_broker import require
from once_run import TIMEOUT, Run
from tool_installs import Installed


def describe_an_open_transaction(run: Run, scripts: Installed) -> None:
    """The tool shows the transaction of the first program and its producer, and finds none that hangs."""
    name = run.applications[0].name

    def shows(arguments: str, pattern: str) -> re.Match[str]:
        command = [*scripts.command, "org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", run.site.addresses]
        done = subprocess.run([*command, *arguments.split()], capture_output=True, text=True, timeout=TIMEOUT, check=False)
        found = re.search(pattern, done.stdout, re.MULTILINE)
        require(found and not done.returncode, f"`kafka-transactions.sh {arguments}` prints {pattern}:\n{done.stdout}{done.stderr[-2000:]}")
        assert found
        return found

    with run.holding(run.applications[:1]):
        coordinator, producer = shows("list", rf"^{name}\s+(\d+)\s+(\d+)\s+Ongoing").groups()
        # The columns in between have the epoch, the timeout, the start and the duration.
        described = rf"^{coordinator}\s+{name}\s+{producer}\s+(\d+)\s+Ongoing\s+\d+\s+\d{{13}}\s+\d+\s.*\b{name}-(\d+)"
        epoch, partition = shows(f"describe --transactional-id {name}", described).groups()
        # The last column has the transaction's first offset, or `None`.
        shows(f"describe-producers --topic {name} --partition {partition}", rf"^{producer}\s+{epoch}\s.*\s\d+\s*$")
    shows(f"find-hanging --topic {name}", r"\ATopic\s.*\s*\Z")
    run.until_all_go_on()
