"""Lists what the program `narad` offers: commands, flags, settings, plugins, routes and metrics."""

import json
import re
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def said(narad: Path, *arguments: str) -> str:
    """Runs the program with an empty environment, and returns its output."""
    return subprocess.run([narad, *arguments], env={}, capture_output=True, text=True, check=True).stdout


def commands(narad: Path, *words: str) -> Iterator[str]:
    """Yields the command `words`, its flags, and the same for all commands below it."""
    text, name = said(narad, *words, "--help"), " ".join(["narad", *words])
    yield f"command {name}"
    for flags in re.findall(r"(?m)^ {2,6}((?:-\w, )?--?[\w-]+)", text):
        yield from (f"flag {name} {flag}" for flag in flags.split(", "))
    below = text.partition("Commands:\n")[2].partition("\n\n")[0]
    for word in re.findall(r"(?m)^  ([\w-]+)", below):
        if word != "help":
            yield from commands(narad, *words, word)


def keys(schema: Any, document: Any, path: str, seen: tuple[str, ...] = ()) -> Iterator[str]:
    """Yields `path` with each property that a JSON Schema describes. A plugin's keys follow its name."""
    if not isinstance(schema, dict):
        return
    # A plugin's schema has its own definitions.
    if "$id" in schema or "$defs" in schema:
        document = schema
    if (reference := schema.get("$ref")) and reference not in seen:
        target = document
        for step in reference.split("/")[1:]:
            target = target[step]
        yield from keys(target, document, path, (*seen, reference))
    for part in [*schema.get("oneOf", []), *schema.get("anyOf", []), *schema.get("allOf", []), schema.get("items")]:
        yield from keys(part, document, path, seen)
    properties = schema.get("properties", {})
    if plugin := properties.get("name", {}).get("const"):
        path = f"{path}({plugin})"
    for name, part in properties.items():
        yield f"{path}.{name}"
        yield from keys(part, document, f"{path}.{name}", seen)


def openapi(narad: Path) -> Any:
    """Starts a broker, and returns its OpenAPI document."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with tempfile.TemporaryDirectory() as data:
        serve = [str(narad), "serve", "--dev", "--addr", address, "--data-dir", data]
        with subprocess.Popen(serve, env={"HOME": data, "NARAD_LOG_LEVEL": "error"}) as broker:
            try:
                for _ in range(600):
                    try:
                        return json.load(client.open(f"http://{address}/v1/openapi.json", timeout=60))
                    except OSError:
                        time.sleep(0.1)
            finally:
                broker.kill()
    raise SystemExit("the broker did not answer")


def routes(document: Any) -> Iterator[str]:
    """Yields each route with its parameters, and the fields of its request and of its successful answers."""
    for path, item in document["paths"].items():
        for method, operation in item.items():
            if method == "parameters":
                continue
            route = f"route {method.upper()} {path}"
            yield route
            for parameter in [*item.get("parameters", []), *operation.get("parameters", [])]:
                yield f"{route} {parameter['in']}.{parameter['name']}"
            answers = [("answer", answer) for status, answer in operation["responses"].items() if status < "300"]
            for role, body in [("body", operation.get("requestBody", {})), *answers]:
                for content in body.get("content", {}).values():
                    yield from keys(content.get("schema"), document, f"{route} {role}")


def metrics(page: Path) -> Iterator[str]:
    """Yields the series of the manual's list, and their labels. The test `ops_names` compares that list with the broker's."""
    for name, kind, labels in re.findall(r"(?m)^\| `(narad_\w+)` \| (counter|gauge|histogram) \|([^|]*)\|", page.read_text()):
        yield f"metric {name} {kind}"
        yield from (f"label {name} {label}" for label in re.findall(r"\w+", labels))


def offered(narad: Path, series: Path) -> set[str]:
    """Returns an entry for everything that the program offers."""
    schema = json.loads(said(narad, "config", "schema"))
    settings = (f"setting {key.removeprefix('.')}" for key in keys(schema, schema, ""))
    return {*commands(narad), *settings, *routes(openapi(narad)), *metrics(series)}
