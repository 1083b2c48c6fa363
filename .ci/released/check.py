"""Fails if something that a release offered is gone or has changed. Run it as `python3 .ci/released/check.py`.

`rust.txt` and `program.txt` list what the releases offered. At a release, `--record` adds what is new.
`rust.txt` also has the hidden items of 6e924cd7. Later hidden items are not promised, so `--record` adds only documented ones.
`signatures.txt` describes their Rust items. Remove or change a line only if the manual does not show the name,
or if the changelog has the step of the upgrade.
"""

import json
import subprocess
import sys
from pathlib import Path

import program
import rust
import signatures

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Entries of each kind that have never existed, or are private. The check must report all of them.
DECOYS = [
    "field narad_core::log::Log::0",
    "item narad_core::segment",
    "method narad_core::log::Log::no_such_method",
    "trait-method narad_core::plugin::Codec::no_such_method",
    "unit-variant narad_core::Error::NoSuchVariant",
    "variant narad_core::Error::NoSuchVariant",
    "variant-field narad_core::Error::InvalidArgument::no_such_field",
]
# The same for descriptions: another argument, a further field, variant or required method, and a lost trait.
WRONG_SIGNATURES = {
    "narad_core::log::Log implements Copy",
    "narad_core::log::Log::high_watermark is fn(&self, bool) -> Offset",
    "narad_core::disk::Metadata has only kind len",
    "narad_core::plugin::Codec has only name",
    "narad_meta::GroupStart has only Earliest Latest",
}


def cargo(*arguments: str) -> str:
    """Runs cargo in the repository, and returns its output."""
    return subprocess.run(["cargo", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def build() -> tuple[dict[str, Path], Path]:
    """Returns the libraries and the program that the tests use. After `cargo test --workspace`, this compiles nothing."""
    lines = cargo("test", "--workspace", "--test", "built", "--no-run", "--message-format=json-render-diagnostics")
    built = [message for message in map(json.loads, lines.splitlines()) if message["reason"] == "compiler-artifact"]
    crates = {
        artifact["target"]["name"]: Path(artifact["filenames"][0])
        for artifact in built
        if artifact["target"]["name"].startswith("narad_") and artifact["target"]["kind"] == ["lib"]
    }
    return crates, next(Path(artifact["executable"]) for artifact in built if artifact["target"]["name"] == "narad")


def features() -> set[str]:
    """Returns an entry for each feature of each crate."""
    packages = json.loads(cargo("metadata", "--no-deps", "--format-version=1"))["packages"]
    ours = [package for package in packages if package["name"].startswith("narad-") and package["publish"] != []]
    return {f"feature {package['name']} {feature}" for package in ours for feature in package["features"]}


def listed(name: str) -> set[str]:
    """Returns the entries of a list."""
    return set((HERE / name).read_text().splitlines())


def record(name: str, entries: set[str]) -> None:
    """Adds entries to a list."""
    (HERE / name).write_text("".join(f"{entry}\n" for entry in sorted(entries | listed(name))))


def has_same_signatures(described: set[str]) -> bool:
    """Compares the descriptions with those of the releases, and prints the differences."""
    if not subprocess.check_output(["rustdoc", "--version"], cwd=ROOT, text=True).startswith(signatures.RUSTDOC):
        print(f"released: signatures skipped: they were recorded with {signatures.RUSTDOC}x")
        return True
    if len(signatures.changed(WRONG_SIGNATURES, described)) < len(WRONG_SIGNATURES):
        print("released: the check is broken, it accepts a wrong signature")
        return False
    released = listed("signatures.txt")
    changed = signatures.changed(released, described)
    for change in changed:
        print(f"changed: {change}")
    print(f"released: {len(changed)} of {len(released)} descriptions of Rust items have changed")
    return not changed


def main() -> int:
    """Returns the exit status."""
    crates, narad = build()
    offered = program.offered(narad, ROOT / "docs/reference/metrics.md") | features()
    pages = rust.document(crates)
    described = signatures.describe(pages)
    if sys.argv[1:] == ["--record"]:
        record("rust.txt", rust.public(pages))
        record("signatures.txt", described)
        record("program.txt", offered)
    paths, others = listed("rust.txt"), listed("program.txt")
    gone = set(rust.gone(sorted(paths) + DECOYS, crates)) | (others - offered)
    if missed := set(DECOYS) - gone:
        print(f"released: the check is broken, it does not report {sorted(missed)}")
        return 1
    gone -= set(DECOYS)
    for entry in sorted(gone):
        print(f"gone: {entry}")
    print(f"released: {len(gone)} of {len(paths)} Rust paths and {len(others)} other entries are gone")
    return 0 if has_same_signatures(described) and not gone else 1


if __name__ == "__main__":
    sys.exit(main())
