"""Runs the broker as people deploy it. `.ci/neighbours` installs what this needs, and starts it."""

import argparse
import atexit
import functools
import os

import growth
import jobs
from brokers import client_env
from rig import Failure, rig
from verdicts import Verdicts, side_by_side


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", help="the program")
    parser.add_argument("part", nargs="?", choices=["jobs", "growth"], help="both by default")
    parser.add_argument("--seconds", type=int, default=120, help="how long `growth` takes samples")
    options = parser.parse_args()
    if options.seconds < growth.SHORTEST:
        parser.error(f"--seconds must be at least {growth.SHORTEST}")

    verdicts = Verdicts()
    # The count is the last line, also after the message of a failure.
    atexit.register(lambda: print(verdicts.summary()))
    with rig(options.narad, etcd_servers=0) as shared:
        # No profile, proxy or credential of the machine reaches boto3.
        env = client_env(None)
        os.environ.clear()
        os.environ.update(env)
        parts = {
            "jobs": functools.partial(jobs.run, shared, verdicts),
            "growth": functools.partial(growth.run, shared, verdicts, options.seconds),
        }
        side_by_side(lambda name: verdicts.guard(name, parts[name]), [options.part] if options.part else list(parts))
        if verdicts.failed:
            raise Failure("some checks have failed")


main()
