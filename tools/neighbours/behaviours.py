"""Runs one suite of behaviours against each client, behind HAProxy and nginx. `.ci/clients` installs what this needs, and starts it."""

import argparse
import os
import pathlib
import shutil
import signal
import sys
import tempfile

import calm
from kills import Kills
from rig import Rig
from stage import Stage
from verdicts import Verdicts, side_by_side

PYTHON_JOBS = pathlib.Path(__file__).resolve().parents[2] / "python/tests/jobs_program.py"
CLIENTS = ["rust", "python-blocking", "python-async"]


def suite(rig: Rig, verdicts: Verdicts, client: str, command: list[str]) -> None:
    """The calm behaviours have a broker of their own, so that they can run beside the kills."""

    def without_kills() -> None:
        stage = Stage(rig, f"{client}-calm", command)
        with stage.running():
            side_by_side(lambda behaviour: behaviour(stage, verdicts), [calm.outcomes, calm.clean_stop])

    def with_kills() -> None:
        stage = Stage(rig, f"{client}-kills", command)
        with stage.running():
            Kills(stage, verdicts).run()

    side_by_side(lambda part: verdicts.guard(f"{client} {part.__name__}", part), [without_kills, with_kills])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", type=os.path.abspath, help="the program")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="all by default")
    parser.add_argument("--rust-jobs", type=os.path.abspath, help="the example `jobs` of narad-client (examples/jobs beside the program)")
    options = parser.parse_args()
    commands = {
        "rust": [options.rust_jobs or os.path.join(os.path.dirname(options.narad), "examples/jobs")],
        "python-blocking": [sys.executable, str(PYTHON_JOBS), "blocking"],
        "python-async": [sys.executable, str(PYTHON_JOBS), "async"],
    }
    clients = options.client or CLIENTS
    if "rust" in clients and not os.access(commands["rust"][0], os.X_OK):
        sys.exit(f"there is no program {commands['rust'][0]}. Build it with: cargo build -p narad-client --example jobs")

    # The store of the rig is never started: these brokers have only their disk.
    rig, verdicts = Rig(pathlib.Path(tempfile.mkdtemp(prefix="narad-clients-")), options.narad, etcd_servers=0), Verdicts()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        side_by_side(lambda client: suite(rig, verdicts, client, commands[client]), clients)
    finally:
        for process in rig.all:
            process.end()
    if verdicts.failed:
        sys.exit(f"The logs are in {rig.root}\n{verdicts.summary()}")
    shutil.rmtree(rig.root)
    print(verdicts.summary())


main()
