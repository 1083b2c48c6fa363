"""Runs transactional programs and Kafka Streams through failures. `bash .ci/kafka-tools once [SITE...] [PROGRAM...]` runs it.

Each input must give exactly one output. Without a site or a program, all of them run. `transactions` is the short form.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import sys
import time
from collections.abc import Iterator

import once_programs
import once_sites
import tool_installs
from kafka_broker import Broker
from once_programs import Program
from once_run import running_on
from once_scripts import describe_an_open_transaction
from once_sites import Site
from tool_installs import Installed, Missing

SITES = {site.__name__: site for site in (once_sites.single, once_sites.bucket, once_sites.cluster)}


@contextlib.contextmanager
def unless_missing(name: str) -> Iterator[None]:
    try:
        yield
    except Missing as reason:
        if os.environ.get("CI_SKIPS"):
            sys.exit(f"kafka-tools: once: {name}: failed: {reason}")
        print(f"kafka-tools: once: {name}: skipped: {reason}", flush=True)


def transactions(broker: Broker) -> None:
    """confluent-kafka, aiokafka and kafkajs consume, transform and produce through a kill of the broker. Each input gives one output."""
    # `.ci/kafka` runs this in target/kafka/python, and has reported a client that is missing.
    target, site, programs = pathlib.Path(sys.prefix).parent.parent, once_sites.Single(broker), list[Program]()
    for install in (once_programs.aiokafka, once_programs.confluent, once_programs.kafkajs):
        with contextlib.suppress(Missing):
            programs.append(install(target))
    with running_on(site, programs) as run:
        run.go_through(site.kill_the_broker)
        run.finish()


def check(site: Site, programs: list[Program], scripts: Installed | None, rounds: int) -> str:
    with running_on(site, programs) as run:
        if scripts:
            describe_an_open_transaction(run, scripts)
        for _ in range(rounds):
            for failure in site.failures():
                run.go_through(failure)
            for _ in range(2):
                run.go_through(run.kill_the_applications)
        return run.finish()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("target", type=os.path.abspath, help="the folder of `kafka` and `kafka-tools`")
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"sites: {', '.join(SITES)}; programs: {', '.join(once_programs.ALL)}")
    parser.add_argument("--rounds", type=int, default=1, help="how often each failure happens (1)")
    options = parser.parse_intermixed_args()
    if unknown := set(options.names) - {*SITES, *once_programs.ALL}:
        parser.error(f"there is no site or program {', '.join(unknown)}")

    target, programs, scripts = pathlib.Path(options.target), list[Program](), None
    for name in [name for name in once_programs.ALL if name in options.names] or once_programs.ALL:
        with unless_missing(name):
            programs.append(once_programs.ALL[name](target))
            if name == "java":
                scripts = tool_installs.scripts(target / "kafka-tools")
    # The checks then still end their processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for name in [name for name in SITES if name in options.names] or SITES:
        begun = time.monotonic()
        with unless_missing(name), SITES[name](options.narad) as site:
            summary = check(site, programs, scripts, options.rounds)
            print(f"kafka-tools: once: {name}: {summary}, in {time.monotonic() - begun:.0f} s", flush=True)


if __name__ == "__main__":
    main()
