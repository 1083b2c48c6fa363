"""Fails if a test or a check exists that nothing runs. Run it as `python3 .ci/complete.py`."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TEST = re.compile(r"#\[(tokio::)?test\b|\bproptest!")


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def sources(root: Path, has_library: bool) -> str:
    """Returns the code of the target that begins at `root`. A library has all of its folder, so a program beside it has one file."""
    has_folder = root.name == "lib.rs" or (root.name == "main.rs" and not has_library)
    return "".join(path.read_text() for path in (root.parent.rglob("*.rs") if has_folder else [root]))


def unused_tests() -> Iterator[str]:
    """Yields each target whose manifest leaves its tests out, or has a test program built for nothing."""
    for package in json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]:
        has_library = any(target["kind"] == ["lib"] for target in package["targets"])
        for target in package["targets"]:
            root = Path(target["src_path"])
            code, name = sources(root, has_library and target["kind"] == ["bin"]), root.relative_to(ROOT)
            if TEST.search(code) and not target["test"]:
                yield f"{name} has tests that never run: remove `test = false`"
            if target["test"] and not TEST.search(code):
                yield f"{name} has no tests: set `test = false`"


def unused_files() -> Iterator[str]:
    """Yields each file with tests that no `mod` line beside it or above it names."""
    for name in output("git", "ls-files", "*/tests/*/*.rs").split():
        path = ROOT / name
        module = path.parent if path.name == "mod.rs" else path.with_suffix("")
        parents = [module.parent / "main.rs", module.parent / "mod.rs", module.parent.with_suffix(".rs")]
        is_named = any(parent.exists() and f"mod {module.name};" in parent.read_text() for parent in parents)
        if path.name != "main.rs" and TEST.search(path.read_text()) and not is_named:
            yield f"{name} has tests that never run: add `mod {module.name};`"


def unused_scripts() -> Iterator[str]:
    """Yields each script of this folder that no step runs."""
    used = set(re.findall(r"(?m)^(?:step|source) .*?\.ci/.*", (ROOT / ".ci/run").read_text()))
    named = {"run", *re.findall(r"\.ci/([\w-]+)", "\n".join(used))}
    for script in sorted((ROOT / ".ci").iterdir()):
        if script.is_file() and not script.suffix and script.name not in named:
            yield f".ci/{script.name} never runs: give it a step in .ci/run"


if __name__ == "__main__":
    sys.exit("\n".join([*unused_tests(), *unused_files(), *unused_scripts()]) or 0)
