"""Installs the tools of KA-48 from PyPI, Maven Central and the Go proxy. Each part has a folder of its own, and nothing outside it changes."""

import dataclasses
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable

PROGRAMS = pathlib.Path(__file__).resolve().with_name("programs")
KAFKA = "4.4.0"
# The latest `connect-mirror` that Maven could fetch. It does not run with the jars of 4.4, so its check has a Kafka of its own.
MIRROR = "4.3.2"
# Writes each jar that `pom.xml` needs into one folder.
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
# Short runs need no optimizing compiler, and the last flag leaves no file in /tmp.
JVM = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-XX:-UsePerfData"]


class Missing(Exception):
    """The runtime or the registry of a tool is not there."""


@dataclasses.dataclass(frozen=True)
class Installed:
    version: str
    # Starts the tool. Its arguments follow.
    command: list[str]


def run(*command: object, cwd: pathlib.Path | None = None) -> str:
    done = subprocess.run(list(map(str, command)), cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Missing(f"{command[0]} has failed: {(done.stderr.strip() or done.stdout.strip())[-500:]}")
    return done.stdout


def need(*programs: str) -> None:
    for program in programs:
        if not shutil.which(program):
            raise Missing(f"there is no program `{program}`")


def once(folder: pathlib.Path, pins: str, install: Callable[[pathlib.Path], None]) -> pathlib.Path:
    """Fills `folder` by `install`, unless that has succeeded with the same `pins`."""
    stamp = folder / "pins.txt"
    if not stamp.exists() or stamp.read_text() != pins:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        install(folder)
        stamp.write_text(pins)
    return folder


def python(home: pathlib.Path, environment: str, package: str, program: str) -> Installed:
    pins = PROGRAMS / f"{environment}.txt"

    def install(folder: pathlib.Path) -> None:
        run(sys.executable, "-m", "venv", folder)
        run(folder / "bin/pip", "install", "--disable-pip-version-check", "--no-compile", "--no-deps", "--requirement", pins)

    folder = once(home / environment, pins.read_text(), install)
    version = next(line.partition("==")[2] for line in pins.read_text().splitlines() if line.startswith(f"{package}=="))
    return Installed(version, [str(folder / "bin/python"), "-u", str(PROGRAMS / program)])


def quix(home: pathlib.Path) -> Installed:
    return python(home, "counters", "quixstreams", "quix_count.py")


def faust(home: pathlib.Path) -> Installed:
    return python(home, "counters", "faust-streaming", "faust_count.py")


def kaskade(home: pathlib.Path) -> Installed:
    return python(home, "kaskade", "kaskade", "kaskade_screens.py")


def go(home: pathlib.Path, program: str, client: str) -> Installed:
    """Builds a folder of `programs/`, which uses the module `client`."""
    need("go")
    source, folder = PROGRAMS / program, home / "go"
    env = {**os.environ, "GOMODCACHE": str(folder / "modules"), "GOCACHE": str(folder / "cache"), "GOFLAGS": "-modcacherw -buildvcs=false"}
    if subprocess.run(["go", "mod", "download"], cwd=source, env=env, check=False).returncode:
        raise Missing(f"Go cannot download {client}")
    # An error here is ours, and no reason to skip.
    subprocess.run(["go", "build", "-o", folder / program], cwd=source, env=env, check=True)
    return Installed((source / "go.mod").read_text().partition(f"{client} v")[2].split()[0], [str(folder / program)])


def sarama(home: pathlib.Path) -> Installed:
    return go(home, "sarama", "sarama")


def fetch_jars(folder: pathlib.Path, *choices: str) -> None:
    need("mvn")
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        shutil.copy(PROGRAMS / "pom.xml", scratch)
        options = [*choices, f"-Dmaven.repo.local={scratch}/repository", f"-DoutputDirectory={folder}"]
        run("mvn", "--batch-mode", "--quiet", "--strict-checksums", *options, COPY_JARS, cwd=pathlib.Path(scratch))


def jars(home: pathlib.Path, version: str = KAFKA, *profiles: str) -> str:
    """Returns the class path of Kafka's jars, with those of the `profiles` of `pom.xml`."""
    need("java")
    # Java 8 and older do not know this option.
    release = run("java", "--version").split()[1]
    if int(release.replace("-", ".").partition(".")[0]) < 25:
        raise Missing(f"Java {release} is older than 25")
    choices = [f"-Dkafka={version}", *(f"-P{profile}" for profile in profiles)]
    pins = "\n".join([*choices, (PROGRAMS / "pom.xml").read_text()])
    return f"{once(home / 'jars', pins, lambda folder: fetch_jars(folder, *choices))}/*"


def scripts(home: pathlib.Path) -> Installed:
    """Its first argument is a class of Kafka."""
    return Installed(KAFKA, [*JVM, "-Dlog4j2.level=WARN", "-cp", jars(home)])


def compiled(kafka: str, classes: pathlib.Path, *sources: pathlib.Path) -> list[str]:
    """Compiles `sources` into `classes`, with the class path `kafka`. Returns the command that takes a class of either."""
    need("javac")
    # An error here is ours, and no reason to skip.
    options = [f"-J{flag}" for flag in JVM[1:]] + ["--release", "25", "-proc:none", "-cp", kafka, "-d", str(classes)]
    subprocess.run(["javac", *options, *sources], check=True)
    return [*JVM, "-Dlog4j2.level=WARN", "-cp", f"{kafka}:{classes}"]


def programs(home: pathlib.Path) -> Installed:
    """Its first argument is a class of Kafka, or one in `programs/`."""
    return Installed(KAFKA, compiled(jars(home), home / "classes", *PROGRAMS.glob("*.java")))


def mirror(home: pathlib.Path) -> Installed:
    """Its first argument is a class of Kafka or of MirrorMaker, or `Move`."""
    own = home / "mirror"
    return Installed(MIRROR, compiled(jars(own, MIRROR, "mirror"), own / "classes", PROGRAMS / "Move.java", PROGRAMS / "Checks.java"))


def java(home: pathlib.Path) -> Installed:
    return Installed(KAFKA, [*programs(home).command, "Clients"])


def connect(home: pathlib.Path) -> Installed:
    return Installed(KAFKA, [*scripts(home).command, "org.apache.kafka.connect.cli.ConnectDistributed"])
