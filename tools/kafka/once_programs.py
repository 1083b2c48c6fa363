"""The transactional programs, and how each is installed. `target` is the folder that has `kafka` and `kafka-tools`."""

import dataclasses
import functools
import pathlib
import signal
from collections.abc import Callable

import tool_installs
from tool_installs import PROGRAMS, Missing, need


@dataclasses.dataclass(frozen=True)
class Program:
    name: str
    command: list[str]
    env: dict[str, str] = dataclasses.field(default_factory=dict)
    # It counts words, instead of copying lines.
    counts: bool = False
    # The exit status with which it may end, because its client does not get over each failure of a broker. It is then started again.
    gives_up_with: int | None = None


def python(target: pathlib.Path, program: str) -> list[str]:
    interpreter = target / "kafka/python/bin/python"
    need(str(interpreter))
    return [str(interpreter), "-u", str(PROGRAMS / program)]


def confluent(target: pathlib.Path) -> Program:
    return Program("confluent", python(target, "loop_confluent.py"), gives_up_with=-signal.SIGALRM)


def aiokafka(target: pathlib.Path) -> Program:
    return Program("aiokafka", python(target, "loop_aiokafka.py"))


def kafkajs(target: pathlib.Path) -> Program:
    modules = target / "kafka/node_modules"
    need("node")
    if not (modules / "kafkajs").exists():
        raise Missing("npm has not installed kafkajs")
    return Program("kafkajs", ["node", str(PROGRAMS / "loop_kafkajs.cjs")], {"NODE_PATH": str(modules)}, gives_up_with=1)


def franz(target: pathlib.Path) -> Program:
    return Program("franz", tool_installs.go(target / "kafka-tools", "franz", "franz-go").command)


@functools.cache
def jvm(target: pathlib.Path) -> list[str]:
    """Compiles the Java programs. Returns the command that takes a class."""
    return tool_installs.programs(target / "kafka-tools").command


def java(target: pathlib.Path) -> Program:
    return Program("java", [*jvm(target), "Loop"])


def streams(target: pathlib.Path) -> Program:
    # RocksDB unpacks its library into the temporary folder, and a killed program leaves it there.
    program, *options = jvm(target)
    return Program("streams", [program, "-Djava.io.tmpdir=.", *options, "WordCount"], counts=True)


ALL: dict[str, Callable[[pathlib.Path], Program]] = {one.__name__: one for one in (java, streams, confluent, franz, aiokafka, kafkajs)}
