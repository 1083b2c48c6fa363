"""Reads the manifests of ops/kubernetes. As a program, it checks them against the schema of Kubernetes."""

import copy
import pathlib
import re
from collections.abc import Iterator
from typing import Any

import kubernetes_validate  # type: ignore[import-not-found]
import yaml  # type: ignore[import-untyped]
from rig import Failure, require

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
# The oldest version that docs/operate/kubernetes.md names, and the newest that the schemas cover.
VERSIONS = ["1.31", "1.37"]


class Manifest:
    """One file, which has one StatefulSet with one container."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.objects: list[Any] = list(yaml.safe_load_all((REPOSITORY / "ops/kubernetes" / name).read_text()))
        [self.stateful_set] = self.all("StatefulSet")
        self.pod = self.stateful_set["spec"]["template"]["spec"]
        [self.container] = self.pod["containers"]

    def all(self, kind: str) -> list[Any]:
        return [one for one in self.objects if one["kind"] == kind]

    def port(self, port: str | int) -> int:
        """Returns the number of a port of the container."""
        numbers = [one["containerPort"] for one in self.container["ports"] if port in (one["name"], one["containerPort"])]
        require(numbers, f"the container of {self.name} has the port {port}")
        return int(numbers[0])

    def documented_secret(self) -> tuple[str, list[str]]:
        """Returns the name and the keys of the Secret that the manual creates for this file."""
        blocks = (REPOSITORY / "docs/operate/kubernetes.md").read_text().split("```")
        [block] = [block for block in blocks if f"kubectl apply -f ops/kubernetes/{self.name}" in block]
        [name] = re.findall(r"kubectl create secret generic (\S+)", block)
        return name, re.findall(r"^(\w+)=", block, re.MULTILINE)


def values_of(key: str, tree: Any) -> Iterator[Any]:
    """Yields the values that `key` has at any depth."""
    if isinstance(tree, dict):
        if key in tree:
            yield tree[key]
        tree = list(tree.values())
    if isinstance(tree, list):
        for branch in tree:
            yield from values_of(key, branch)


def check_references(manifest: Manifest) -> None:
    """Checks that the objects name each other, which no schema does."""
    labels = manifest.stateful_set["spec"]["template"]["metadata"]["labels"]
    services = {service["metadata"]["name"]: service["spec"] for service in manifest.all("Service")}
    for selector in [*values_of("matchLabels", manifest.objects), *(service["selector"] for service in services.values())]:
        require(selector.items() <= labels.items(), f"{selector} selects the pods of {manifest.name}")
    require(manifest.stateful_set["spec"]["serviceName"] in services, f"{manifest.name} has the Service of its StatefulSet")
    for port in [*values_of("targetPort", manifest.objects), *values_of("port", manifest.all("NetworkPolicy"))]:
        manifest.port(port)


def check_that_a_misspelt_field_fails(manifest: Manifest, version: str) -> None:
    misspelt = copy.deepcopy(manifest)
    misspelt.container["readinessProbe"]["periodSecond"] = 2
    try:
        kubernetes_validate.validate(misspelt.stateful_set, version, strict=True)
    except kubernetes_validate.ValidationError as error:
        require("periodSecond" in error.message, f"the error names the misspelt field: {error.message}")
    else:
        raise Failure(f"the schema of {version} accepts a misspelt field")


def main() -> None:
    manifests = [Manifest(path.name) for path in sorted((REPOSITORY / "ops/kubernetes").iterdir())]
    for version in VERSIONS:
        for manifest in manifests:
            for one in manifest.objects:
                kubernetes_validate.validate(one, version, strict=True)
        check_that_a_misspelt_field_fails(manifests[0], version)
    for manifest in manifests:
        check_references(manifest)
    print(f"kubernetes: {len(manifests)} manifests fit the schemas of {' and '.join(VERSIONS)}, and a misspelt field does not")


if __name__ == "__main__":
    main()
