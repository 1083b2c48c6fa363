"""Fails if a command, flag, setting, plugin, route, metric or feature of a release is gone.

Run it as `python3 .ci/released/check.py`. `program.txt` lists what the releases offered. At a release, `--record` adds what is new.
Remove a line only if the manual does not show the name, or if the changelog has the step of the upgrade.
"""

import json
import subprocess
import sys
from pathlib import Path

import program

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
LIST = HERE / "program.txt"


def cargo(*arguments: str) -> str:
    """Runs cargo in the repository, and returns its output."""
    return subprocess.run(["cargo", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def build() -> Path:
    """Returns the program that the tests use. After `cargo test --workspace`, this compiles nothing."""
    lines = cargo("test", "--workspace", "--test", "built", "--no-run", "--message-format=json-render-diagnostics")
    built = [message for message in map(json.loads, lines.splitlines()) if message["reason"] == "compiler-artifact"]
    return next(Path(artifact["executable"]) for artifact in built if artifact["target"]["name"] == "narad")


def features() -> set[str]:
    """Returns an entry for each feature of each crate."""
    packages = json.loads(cargo("metadata", "--no-deps", "--format-version=1"))["packages"]
    ours = [package for package in packages if package["name"].startswith("narad-") and package["publish"] != []]
    return {f"feature {package['name']} {feature}" for package in ours for feature in package["features"]}


def main() -> int:
    """Returns the exit status."""
    offered = program.offered(build(), ROOT / "docs/reference/metrics.md") | features()
    released = set(LIST.read_text().splitlines())
    if sys.argv[1:] == ["--record"]:
        released |= offered
        LIST.write_text("".join(f"{entry}\n" for entry in sorted(released)))
    gone = released - offered
    for entry in sorted(gone):
        print(f"gone: {entry}")
    print(f"released: {len(gone)} of {len(released)} entries are gone")
    return 1 if gone else 0


if __name__ == "__main__":
    sys.exit(main())
