"""Checks of Java's client, sarama and kaskade. Each is a program in `programs/` that judges what it sees, and asks for one restart.

The program makes the file `ready` when the broker may compact `prices` and restart. It goes on when there is a file `restarted`.
"""

from kafka_broker import Broker
from tool_installs import Installed
from tool_steps import compact_and_restart, started


def succeeds(broker: Broker, installed: Installed) -> None:
    with started(broker, "program", installed, broker.target.address) as program:
        program.wait_until("the program is ready for a restart", (program.dir / "ready").exists)
        compact_and_restart(broker, "prices")
        (program.dir / "restarted").touch()
        program.wait_until("the program succeeds", lambda: program.status() == 0)


def java(broker: Broker, installed: Installed) -> None:
    """Java's producer, admin client and three kinds of group go through a restart, and read a compacted topic."""
    succeeds(broker, installed)


def sarama(broker: Broker, installed: Installed) -> None:
    """sarama writes in each compression and in transactions. Its groups read the committed records, before and after a restart."""
    succeeds(broker, installed)


def kaskade(broker: Broker, installed: Installed) -> None:
    """kaskade creates a compacted topic, and shows its settings, groups, members and lag, before and after a restart."""
    succeeds(broker, installed)
