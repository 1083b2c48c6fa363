"""Describes the shape of public Rust items, from their pages in rustdoc. A description is a line with a path and one of these facts:

- `is`: the signature of a function, without the names of its arguments, or the type of a field, variant, constant or alias.
- `has only`: the members that a program must name: those of an exhaustive struct or enum, or a trait's methods without a body.
- `implements`: the common traits of a type.

Types are compared by their last name, and not resolved. So a compatible change, such as a more general argument, is reported too.
Items that are hidden from the docs are not compared.
"""

import html
import re
from collections.abc import Iterator

import rust

# The descriptions depend on how this version writes its pages.
RUSTDOC = "rustdoc 1.95."
TRAITS = "Clone|Copy|Debug|Default|Display|Eq|Error|Hash|Ord|PartialEq|PartialOrd|Send|Serialize|Sync"


def text(markup: str) -> str:
    """Returns code without its markup, its layout and the lifetimes that `async_trait` adds."""
    markup = re.sub(r'<a href="#" class="tooltip".*?</a>|<summary.*?</summary>|<div class="code-attribute">.*?</div>', "", markup)
    code = " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup.replace("<div", " <div"))).split())
    code = re.sub(r"(?<=[(<]) |,? (?=[)>])|,$", "", code)
    code = re.sub(r"[\w:]+\{constant#\d+\}", "_", code)
    return re.sub(r" where .*'async_trait.*|'life\d+(?:, | )", "", code)


def signature(markup: str) -> str:
    """Returns a declaration without what a caller cannot depend on."""
    code = re.sub(r"^pub |(?<=fn) \w+", "", text(markup))
    return re.sub(r"(?:(?<=\()|(?<=, ))[a-z_]\w*: ", "", code)


def facts(kind: str, path: str, page: str) -> Iterator[str]:
    """Yields the descriptions of an item and of its members."""
    found = re.search(r'<pre class="rust item-decl">(.*?)</pre>', page, re.DOTALL)
    declared, own = found[1] if found else "", rust.own_part(page)
    if kind in ("fn", "type", "constant", "static"):
        yield f"{path} is {signature(declared).split(' = ')[0] if kind == 'constant' else signature(declared)}"
    if kind not in ("struct", "enum", "trait"):
        return
    for name, header in re.findall(r' id="(?:ty)?method\.(\w+)".*?<h4 class="code-header">(.*?)</h4>', own, re.DOTALL):
        yield f"{path}::{name} is {signature(header)}"
    for name, field in re.findall(r' id="(?:structfield|variant)\.(\w+(?:\.field\.\w+)?)" class="[^"]*section-header".*?<code>(.*?)</code>', own):
        yield f"{path}::{name.replace('.field.', '::')} is {text(field).split(': ', 1)[-1]}"
    for name, header in re.findall(r' id="variant\.(\w+)" class="variant".*?<h3 class="code-header">(.*?)</h3>', own, re.DOTALL):
        if "(" in header:
            yield f"{path}::{name} is {text(header).removeprefix(name)}"
        if fields := re.findall(rf' id="variant\.{name}\.field\.(\w+)"', own):
            is_open = re.search(rf"#\[non_exhaustive\](?:\s|</div>)*{name}\b", declared)
            yield from [] if is_open else [f"{path}::{name} has only {' '.join(sorted(fields))}"]
    head = declared.split("pub ")[0]
    if "non_exhaustive" not in head and "private fields" not in declared:
        member = {"struct": "structfield", "enum": "variant", "trait": "tymethod"}[kind]
        yield " ".join([path, "has only", *sorted(re.findall(rf' id="{member}\.(\w+)"', own))])
    if kind != "trait":
        listed = page[len(own) :].split('<h2 id="blanket-impl')[0]
        headers = [text(header) for header in re.findall(r'<h3 class="code-header">(.*?)</h3>', listed, re.DOTALL)]
        traits = {found[1] for header in headers if (found := re.match(rf"impl(?:<.*?>)? ({TRAITS}) for ", header))}
        yield " ".join([path, "implements", *sorted(traits)])


def describe(pages: list[rust.Page]) -> set[str]:
    """Returns the descriptions of all items."""
    return {fact for page in pages for fact in facts(*page)}


def changed(released: set[str], now: set[str]) -> list[str]:
    """Returns the released descriptions that no longer hold, each with what holds now."""
    current: dict[str, dict[str, str]] = {}
    for fact in now:
        path, verb, *_ = fact.split()
        current.setdefault(path, {})[verb] = fact
    found = []
    for fact in sorted(released - now):
        path, verb, *words = fact.split()
        if path not in current:
            continue
        today = current[path].get(verb, "nothing of this kind")
        if verb != "implements" or not set(words) <= set(today.split()):
            found.append(f"{fact}\n    now: {today}")
    return found
