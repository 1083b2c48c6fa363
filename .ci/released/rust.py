"""Lists the public Rust paths of built crates, and asks the compiler which paths of a list still resolve.

An entry is a kind and a path, such as `method narad_core::log::Log::commit`. `signatures.py` compares what they are.
"""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

# Code that compiles if a member exists. Everything else is checked with `use`.
PROBES = {
    "method": "() {{ let _ = {owner}::{name}; }}",
    "trait-method": "<T: {owner}>() {{ let _ = T::{name}; }}",
    "field": "() {{ let it @ {owner} {{ .. }} = any(); let _ = &it.{name}; }}",
    "variant": "() {{ if let {owner}::{name} {{ .. }} = any() {{}} }}",
    "unit-variant": "() {{ let _ = {owner}::{name}; }}",
    "variant-field": "() {{ if let {owner} {{ {name}: _, .. }} = any() {{}} }}",
}
# A probe gives no generic arguments. These errors say that the compiler found the item, and then missed them.
NOT_INFERRED = {"E0282", "E0283", "E0284", "E0790"}
# The kind of an item, its path and its HTML.
Page = tuple[str, str, str]


def compile_with(tool: list[str], source: str, crates: dict[str, Path], scratch: Path) -> tuple[int, str]:
    """Runs rustc or rustdoc on `source`, which can use `crates`. Returns the exit status and the messages."""
    (scratch / "probe.rs").write_text(source)
    command = [*tool, "--edition=2024", "--crate-type=lib", "--cap-lints=allow", "--out-dir", str(scratch)]
    for name, library in crates.items():
        command += [f"--extern={name}={library}", f"-Ldependency={library.parent}"]
    done = subprocess.run([*command, str(scratch / "probe.rs")], capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def own_part(page: str) -> str:
    """Returns an item's page without the members that it gets from traits or through `Deref`."""
    return re.split(r'<h2 id="(?:deref-methods|(?:trait|synthetic|blanket)-impl|foreign-impls|implementors)', page)[0]


def members(kind: str, path: str, page: str) -> Iterator[str]:
    """Yields an entry for each of an item's own members."""
    own = own_part(page)
    for name in re.findall(r' id="(?:method|tymethod|associatedconstant)\.(\w+)"', own):
        yield f"{'trait-method' if kind == 'trait' else 'method'} {path}::{name}"
    for name in re.findall(r' id="structfield\.(\w+)"', own):
        yield f"field {path}::{name}"
    for name, declared in re.findall(r' id="variant\.(\w+)".*?<h3 class="code-header">(.*?)</h3>', own, re.DOTALL):
        is_unit = declared == name and f'id="variant.{name}.fields"' not in own
        yield f"{'unit-variant' if is_unit else 'variant'} {path}::{name}"
    for variant, name in re.findall(r' id="variant\.(\w+)\.field\.(\w+)"', own):
        yield f"variant-field {path}::{variant}::{name}"


def document(crates: dict[str, Path]) -> list[Page]:
    """Returns the page of each documented path of the crates."""
    source = "".join(f"pub mod {name} {{ #[doc(inline)] pub use ::{name}::*; }}\n" for name in crates)
    pages: list[Page] = []
    with tempfile.TemporaryDirectory() as scratch:
        status, messages = compile_with(["rustdoc"], source, crates, Path(scratch))
        if status != 0:
            raise SystemExit(messages)
        root = Path(scratch, "probe")
        for file in root.glob("*/**/*.html"):
            page, module = file.read_text(), "::".join(file.relative_to(root).parent.parts)
            if 'http-equiv="refresh"' in page:
                continue
            kind, _, name = file.stem.partition(".")
            pages.append((kind, f"{module}::{name}" if name else module, page))
    return pages


def public(pages: list[Page]) -> set[str]:
    """Returns an entry for each item and each of its members."""
    items = {f"item {path}" for _, path, _ in pages}
    return items | {entry for page in pages if page[0] in ("struct", "enum", "trait") for entry in members(*page)}


def probe(number: int, entry: str) -> str:
    """Returns one line of code that names the entry."""
    kind, path = entry.split()
    if kind == "item":
        return f"mod m{number} {{ use ::{path} as _; }}\n"
    owner, _, name = path.rpartition("::")
    return f"fn f{number}{PROBES[kind].format(owner=owner, name=name)}\n"


def gone(entries: list[str], crates: dict[str, Path]) -> list[str]:
    """Returns the entries that do not resolve."""
    source = "".join(probe(number, entry) for number, entry in enumerate(entries)) + "fn any<T>() -> T { loop {} }\n"
    with tempfile.TemporaryDirectory() as scratch:
        rustc = ["rustc", "--emit=metadata", "--error-format=json"]
        status, messages = compile_with(rustc, source, crates, Path(scratch))
    errors = [message for message in map(json.loads, messages.splitlines()) if message["level"] == "error"]
    found: set[str] = set()
    for error in errors:
        code = (error["code"] or {}).get("code")
        lines = [span["line_start"] for span in error["spans"] if span["is_primary"]]
        if code in NOT_INFERRED or error["message"].startswith("aborting due to"):
            continue
        if not lines or status != 1:
            raise SystemExit(error["rendered"])
        found.update(entries[line - 1] for line in lines)
    if not found:
        return []
    # A path that does not resolve can stop the compiler before it looks at members.
    return sorted([*found, *gone([entry for entry in entries if entry not in found], crates)])
