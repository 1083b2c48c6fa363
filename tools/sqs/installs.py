"""Installs the clients into `target/sqs`, in fixed versions. Each function installs once, and again when its versions change."""

import fcntl
import os
import pathlib
import shutil
import subprocess
import sys
from collections.abc import Callable

HERE = pathlib.Path(__file__).resolve().parent
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", HERE.parent.parent / "target")).resolve() / "sqs"
MOTO, KOMBU = "5.2.7", "5.7.0"
NODE_CLIENTS = ["@aws-sdk/client-sqs@3.1197.0", "sqs-consumer@15.0.5"]


class Missing(Exception):
    """A registry or a runtime is not available."""


def run(*command: object) -> str:
    words = [str(word) for word in command]
    if not shutil.which(words[0]):
        raise Missing(f"there is no program `{words[0]}`")
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Missing(f"`{' '.join(words)}` has failed: {done.stderr.strip()[-500:]}")
    return done.stdout


def once(name: str, versions: str, install: Callable[[pathlib.Path], object]) -> pathlib.Path:
    """Returns the directory that `install` has filled. An install that was interrupted begins again."""
    directory = TARGET / name
    stamp = directory / "installed"
    TARGET.mkdir(parents=True, exist_ok=True)
    # Other threads and scripts install the same clients.
    with (TARGET / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != versions:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True)
            install(directory)
            stamp.write_text(versions)
    return directory


def pip(interpreter: pathlib.Path, *arguments: object) -> None:
    run(interpreter, "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments)


def venv(name: str, versions: str, *arguments: object) -> pathlib.Path:
    def install(directory: pathlib.Path) -> None:
        run(sys.executable, "-m", "venv", directory)
        pip(directory / "bin/python", "install", "--no-compile", *arguments)

    return once(name, versions, install) / "bin/python"


def python() -> pathlib.Path:
    """Returns an interpreter that has boto3, Celery and pytest."""
    pins = HERE / "pins/python.txt"
    return venv("python", pins.read_text(), "--no-deps", "--requirement", pins)


def query_clients() -> pathlib.Path:
    """Returns a directory for `PYTHONPATH`, with the clients of the query protocol."""
    pins, interpreter = HERE / "pins/query.txt", python()
    arguments = ["install", "--no-compile", "--no-deps", "--requirement", pins, "--target"]
    return once("query", pins.read_text(), lambda directory: pip(interpreter, *arguments, directory))


def source(name: str, version: str) -> pathlib.Path:
    """Returns the unpacked source archive of a Python package. Wheels have no tests."""
    interpreter = python()

    def install(directory: pathlib.Path) -> None:
        pip(interpreter, "download", "--no-deps", "--no-binary", name, "--dest", directory, f"{name}=={version}")
        run("tar", "-xf", directory / f"{name}-{version}.tar.gz", "-C", directory)

    return once(name, version, install) / f"{name}-{version}"


def conda(name: str, package: str) -> pathlib.Path:
    """Returns the directory with the programs of a package from conda-forge."""
    create = ["micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge", package, "--prefix"]
    return once(name, package, lambda directory: run(*create, directory / "env")) / "env/bin"


def aws_cli_2() -> pathlib.Path:
    return conda("aws-cli", "awscli=2.36.47") / "aws"


def tofu() -> pathlib.Path:
    return conda("opentofu", "opentofu=1.11.5") / "tofu"


def tofu_plugins() -> pathlib.Path:
    """Returns a directory with Terraform's AWS provider. With it, OpenTofu asks no registry."""
    return conda("terraform-provider-aws", "terraform-provider-aws=6.46.0").parent / "plugins"


def rust_client() -> pathlib.Path:
    """Returns the program of `rust-client/`. Only a failed download counts as missing: a failed build is an error."""
    manifest = ["--locked", "--quiet", "--manifest-path", str(HERE / "rust-client/Cargo.toml")]
    run("cargo", "fetch", *manifest)
    subprocess.run(["cargo", "build", *manifest, "--target-dir", str(TARGET / "rust")], check=True)
    return TARGET / "rust/debug/rust-client"


def node_version() -> int:
    """Returns the major version of the machine's Node.js, or 0 if there is none."""
    return int(run("node", "--version").removeprefix("v").split(".")[0]) if shutil.which("node") else 0


def npm(name: str, packages: list[str], script: str) -> pathlib.Path:
    """Returns a copy of `script` that lies beside the packages. Node.js looks for them only there."""
    if node_version() < 26:
        raise Missing("there is no Node.js of version 26 or later")
    flags = ["--no-audit", "--no-fund", "--ignore-scripts", "--save-exact"]
    directory = once(name, " ".join(packages), lambda directory: run("npm", "install", "--prefix", directory, *flags, *packages))
    return pathlib.Path(shutil.copy(HERE / script, directory))


def node_tests() -> pathlib.Path:
    return npm("node", NODE_CLIENTS, "clients.test.mjs")


def moto_server() -> list[str]:
    """Returns the command of moto's server."""
    return [str(venv("moto-server", MOTO, f"moto[server]=={MOTO}")), "-m", "moto.server"]


def fauxqs() -> list[str]:
    """Returns the command of fauxqs."""
    return ["node", str(npm("fauxqs", ["fauxqs@2.8.0"], "fauxqs.mjs"))]
