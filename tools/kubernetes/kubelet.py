"""Runs the pod of a manifest as a process, with what Kubernetes and the image would give it.

A pod has a loopback address of its own, and a directory in place of its root. Only root can give it the manifest's user.
"""

import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import re
import secrets
import socket
import subprocess
from typing import Any

from manifests import REPOSITORY, Manifest
from rig import Failure, Process, require, wait_until

IS_ROOT = os.geteuid() == 0
# The fields of a container that this file follows, or that a process can do without.
KNOWN_FIELDS = {"name", "image", "args", "env", "envFrom", "ports", "resources", "securityContext", "volumeMounts"}
KNOWN_FIELDS |= {"startupProbe", "livenessProbe", "readinessProbe"}


@dataclasses.dataclass
class Namespace:
    """What the pods of one manifest share."""

    manifest: Manifest
    root: pathlib.Path
    narad: pathlib.Path
    secrets: dict[str, dict[str, str]]
    # Variables that must have these values, so that a pod calls only the servers of the test.
    required: dict[str, str]


def instruction(name: str) -> list[str]:
    """Returns the arguments of each such instruction in the last stage of the Dockerfile."""
    stage = (REPOSITORY / "Dockerfile").read_text().split("\nFROM ")[-1]
    return re.findall(rf"^{name} (.*)", stage, re.MULTILINE)


def expand(text: str, env: dict[str, str]) -> str:
    """Replaces each `$(NAME)`. Kubernetes leaves one that is not defined yet."""
    return re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), text)


def free_address(ports: list[int]) -> str:
    address = "127." + ".".join(str(1 + secrets.randbelow(254)) for _ in range(3))
    for port in ports:
        with socket.socket() as trial:
            trial.bind((address, port))
    return address


class Pod(Process):
    """One pod of a StatefulSet. Its successor has the same name and volumes, and another address."""

    def __init__(self, namespace: Namespace, ordinal: int) -> None:
        self.namespace, self.ordinal, self.manifest = namespace, ordinal, namespace.manifest
        self.spec, self.container = self.manifest.pod, self.manifest.container
        require(self.container.keys() <= KNOWN_FIELDS, f"this test follows each of {list(self.container)}")
        require(self.spec.get("enableServiceLinks") is False, "no Service sets a variable such as NARAD_HTTP_PORT")
        super().__init__(namespace.root, f"{self.manifest.stateful_set['metadata']['name']}-{ordinal}", [], {})
        self.address = free_address([port["containerPort"] for port in self.container["ports"]])
        self.env = self.variables()
        require(namespace.required.items() <= self.env.items(), f"{self.name} gets {list(namespace.required)}")
        require(instruction("ENTRYPOINT") == ['["narad"]'], "the image runs narad")
        self.command = [str(namespace.narad), *(expand(argument, self.env) for argument in self.container["args"])]
        self.settings = self.read_settings()
        self.confine()

    def variables(self) -> dict[str, str]:
        env = dict[str, str]()
        for source in self.container.get("envFrom", []):
            env |= self.namespace.secrets[source["secretRef"]["name"]]
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        for one in self.container["env"]:
            env[one["name"]] = expand(one["value"], env) if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        return dict(line.split("=", 1) for line in instruction("ENV")) | env

    def read_settings(self) -> dict[str, Any]:
        """Asks the program what its arguments and variables mean."""
        require(self.command[1] == "serve", "the container serves")
        command = [self.command[0], "config", "show", "--json", *self.command[2:]]
        shown = subprocess.run(command, env=self.env, capture_output=True, text=True, check=False)
        require(shown.returncode == 0, f"the settings of {self.name} are valid: {shown.stderr}")
        return {setting["key"]: setting["value"] for setting in map(json.loads, shown.stdout.splitlines())}

    def confine(self) -> None:
        """Stands in for a container: moves the listeners to the pod's address, and the data into its directory."""
        for key, variable in [("http.addr", "NARAD_HTTP_ADDR"), ("cluster.addr", "NARAD_CLUSTER_ADDR")]:
            require(self.settings[key].startswith(":"), f"{key} covers every address of the pod")
            self.env[variable] = self.address + self.settings[key]
        self.env["NARAD_DATA_DIR"] = str(self.path(self.settings["storage.data_dir"]))

    def path(self, inside: str) -> pathlib.Path:
        return self.dir / inside.lstrip("/")

    def mount_volumes(self) -> None:
        claims = [claim["metadata"]["name"] for claim in self.manifest.stateful_set["spec"]["volumeClaimTemplates"]]
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            path = self.path(mount["mountPath"])
            path.mkdir(parents=True)
            if mount["name"] in claims:
                (path / "lost+found").mkdir()
                self.give_to_group(path / "lost+found", 0o2770)
                self.give_to_group(path, 0o2775)
            else:
                secret = volumes[mount["name"]]["secret"]
                for name, text in self.namespace.secrets[secret["secretName"]].items():
                    (path / name).write_text(text)
                    self.give_to_group(path / name, secret.get("defaultMode", 0o644) | 0o440)

    def give_to_group(self, path: pathlib.Path, mode: int) -> None:
        """The files of a volume belong to root and to `fsGroup`."""
        if IS_ROOT:
            os.chown(path, 0, self.spec["securityContext"].get("fsGroup", 0))
        path.chmod(mode)

    def start(self) -> None:
        if not self.dir.exists():
            self.mount_volumes()
        context = self.spec["securityContext"]
        groups = [context["fsGroup"]] if "fsGroup" in context else []
        user: Any = {"user": context["runAsUser"], "group": context["runAsGroup"], "extra_groups": groups} if IS_ROOT else {}
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(self.command, cwd=self.dir, env=self.env, stdout=log, stderr=log, **user)

    def is_running(self) -> bool:
        return self.child is not None and self.child.poll() is None

    def request(self, port: str | int, method: str, path: str, body: str | None, headers: dict[str, str]) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection(self.address, self.manifest.port(port), timeout=60)) as connection:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def passes(self, probe: str) -> bool:
        get = self.container[probe]["httpGet"]
        return 200 <= self.request(get["port"], "GET", get["path"], None, {})[0] < 400

    def wait_until_ready(self) -> None:
        for probe in ["startupProbe", "readinessProbe", "livenessProbe"]:
            self.wait_for(probe)

    def wait_for(self, probe: str) -> None:
        wait_until(f"{self.name} passes its {probe}", lambda: not self.is_running() or self.passes(probe))
        if not self.is_running():
            raise Failure(f"{self.name} has ended:\n{self.log.read_text()[-2000:]}")
