"""Runs tools of Kafka's world with their default settings (KA-48). `bash .ci/kafka-tools [TOOL...]` runs it. Without a tool, all run.

Each but `mirror` and `scripts` goes through a compaction that removes records, and a restart of the broker.
"""

import argparse
import collections
import concurrent.futures
import os
import pathlib
import signal
import sys
import time
import traceback
from collections.abc import Callable

import tool_installs
from kafka_broker import Broker, running
from tool_connect import connect
from tool_counters import faust, quix
from tool_installs import Installed, Missing
from tool_mirror import mirror
from tool_programs import java, kaskade, sarama
from tool_scripts import scripts

Check = Callable[[Broker, Installed], None]
# Each check, with what installs its tool. The slowest come first.
ALL: dict[Check, Callable[[pathlib.Path], Installed]] = {
    mirror: tool_installs.mirror,
    connect: tool_installs.connect,
    scripts: tool_installs.scripts,
    java: tool_installs.java,
    faust: tool_installs.faust,
    quix: tool_installs.quix,
    kaskade: tool_installs.kaskade,
    sarama: tool_installs.sarama,
}
CHECKS = {check.__name__: check for check in ALL}


def outcome(check: Check, tool: Installed, narad: str) -> str:
    """Runs a check with a broker of its own."""
    begun, text = time.monotonic(), ""
    try:
        with running(narad, security=check is scripts) as broker:
            check(broker, tool)
    except Exception:  # noqa: BLE001 - the other checks still run, and the last line counts this one.
        text = traceback.format_exc()
    word = "failed" if text else "passed"
    print(f"{text}kafka-tools: {check.__name__} {tool.version}: {word}, in {time.monotonic() - begun:.0f} s", flush=True)
    return word


def main() -> None:
    listing = "\n".join(f"  {name:8} {check.__doc__}" for name, check in CHECKS.items())
    parser = argparse.ArgumentParser(description=f"{__doc__}\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("home", type=os.path.abspath, help="where the tools are installed")
    parser.add_argument("tools", nargs="*", metavar="TOOL")
    options = parser.parse_args()
    if unknown := set(options.tools) - set(CHECKS):
        parser.error(f"there is no tool {', '.join(unknown)}")

    names = options.tools or list(CHECKS)
    tools: dict[Check, Installed] = {}
    for name in names:
        try:
            tools[CHECKS[name]] = ALL[CHECKS[name]](pathlib.Path(options.home))
        except Missing as reason:
            if os.environ.get("CI_SKIPS"):
                sys.exit(f"kafka-tools: {name}: failed: {reason}")
            print(f"kafka-tools: {name}: skipped: {reason}", flush=True)
    # The checks that run then still end their processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # The checks mostly wait.
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        counts = collections.Counter(pool.map(lambda check: outcome(check, tools[check], options.narad), tools))
    print(f"{counts['passed']} passed, {counts['failed']} failed, {len(set(names)) - len(tools)} skipped")
    sys.exit(1 if counts["failed"] else 0)


if __name__ == "__main__":
    main()
