"""Runs each manifest's pods, sends them messages, and replaces one as a rolling update does. Usage: rollout.py NARAD"""

import base64
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import sys
import time
from typing import Any

from kubelet import Namespace, Pod
from manifests import Manifest
from rig import BUCKET, Rig, require, rig, wait_until

TOPIC = "/v1/topics/orders"
PARTITIONS = 6


def seconds(duration: str) -> int:
    require(re.fullmatch(r"\d+s", duration), f"{duration} is in whole seconds")
    return int(duration[:-1])


def namespace_for(name: str, servers: Rig, narad: pathlib.Path) -> Namespace:
    """Does what the manual asks of an operator: creates the Secrets, trusts the network, and names the bucket and etcd."""
    manifest = Manifest(name)
    secret_name, keys = manifest.documented_secret()
    secret = {key: secrets.token_hex(16) for key in keys}
    required = {"NARAD_SECURITY_ALLOW_CLEARTEXT": "true"}
    if name == "cluster.yaml":
        store = {key: value for key, value in servers.env.items() if key.startswith("AWS_")}
        secret |= store
        required |= store | {"NARAD_BUCKET_URL": BUCKET, "NARAD_CLUSTER_ETCD": ",".join(servers.etcd_urls)}
    for variable in manifest.container["env"]:
        if variable["name"] in required:
            variable["value"] = required[variable["name"]]
    files = {"keys": f"1:{base64.b64encode(secrets.token_bytes(32)).decode()}\n"}
    return Namespace(manifest, servers.root / name.removesuffix(".yaml"), narad, {secret_name: secret, "narad-files": files}, required)


class Installation:
    """The pods of one manifest, and a client of their Service."""

    def __init__(self, namespace: Namespace, servers: Rig) -> None:
        self.namespace, self.servers = namespace, servers
        [service] = [one for one in namespace.manifest.all("Service") if one["metadata"]["name"] == "narad"]
        self.port = service["spec"]["ports"][0]["targetPort"]
        login = f"admin:{namespace.secrets['narad']['NARAD_ADMIN_PASSWORD']}"
        self.headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        self.accepted, self.delivered, self.receipts = set[str](), list[str](), list[str]()
        self.is_stopping = False
        self.pods = [self.start(ordinal) for ordinal in range(namespace.manifest.stateful_set["spec"]["replicas"])]
        for pod in self.pods:
            pod.wait_until_ready()

    def start(self, ordinal: int) -> Pod:
        pod = Pod(self.namespace, ordinal)
        self.servers.all.append(pod)
        pod.start()
        return pod

    def call(self, pod: Pod, method: str, path: str, body: str | None = None) -> Any:
        """Repeats a request that gets 503, as clients do, unless a pod is stopping: that must refuse nothing."""
        deadline = time.monotonic() + (0 if self.is_stopping else 60)
        while True:
            status, text = pod.request(self.port, method, path, body, self.headers)
            if status != 503 or time.monotonic() >= deadline:
                break
            time.sleep(0.2)
        require(status < 300, f"{pod.name} serves {method} {path}: {status} {text}")
        return json.loads(text) if text else None

    def create_topic(self) -> None:
        """The topic is encrypted with the key of the mounted Secret. Every pod can read that of the first."""
        codec = {"name": "aead", "keys": {"file": str(self.pods[0].path("/etc/narad/keys"))}}
        topic = {"name": "orders", "partitions": PARTITIONS, "spread": True, "visibility_timeout_ms": 600_000, "codec": codec}
        self.call(self.pods[0], "POST", "/v1/topics", json.dumps(topic))

    def produce(self, pod: Pod, query: str = "") -> None:
        payload = f"m{len(self.accepted)}"
        self.call(pod, "POST", f"{TOPIC}/produce{query}", payload)
        self.accepted.add(payload)

    def lease_all(self, pod: Pod) -> None:
        def has_all() -> bool:
            answer = self.call(pod, "GET", f"{TOPIC}/consume?max=100")
            for message in answer["messages"] if answer else []:
                self.delivered.append(message["payload"])
                self.receipts.append(message["receipt_handle"])
            return self.accepted <= set(self.delivered)

        wait_until("every accepted message is delivered", has_all)
        require(sorted(self.delivered) == sorted(self.accepted), f"each message comes once: {self.delivered}")

    def shard_owners(self) -> list[str]:
        return [shard.get("owner_node", "-") for shard in self.call(self.pods[0], "GET", "/v1/cluster/shards")["shards"]]

    def wait_for_shares(self) -> None:
        shares = sorted(pod.name for pod in self.pods for _ in range(2))
        if len(self.pods) > 1:
            wait_until("each pod has two shards under its own name", lambda: sorted(self.shard_owners()) == shares)

    def replace(self, old: Pod) -> None:
        """Stops a pod while the others get messages, and starts its successor."""
        others = [pod for pod in self.pods if pod is not old]
        killed_at = time.monotonic() + old.spec["terminationGracePeriodSeconds"]
        self.is_stopping = True
        old.send(signal.SIGTERM)
        if others:
            wait_until(f"{old.name} is no longer ready", lambda: not old.is_running() or not old.passes("readinessProbe"))
            require(old.is_running() and old.passes("livenessProbe"), f"{old.name} lives on while it is not ready")
            # The Service has not noticed yet.
            self.produce(old)
        while old.is_running():
            require(time.monotonic() < killed_at, f"{old.name} ends before Kubernetes kills it")
            for pod in others:
                self.produce(pod)
            time.sleep(0.2)
        require(old.end() == 0, f"{old.name} ends with status 0")
        self.is_stopping = False
        self.pods[old.ordinal] = self.start(old.ordinal)
        self.pods[old.ordinal].wait_until_ready()


def check_stop_times(pod: Pod, has_peers: bool) -> None:
    delay, grace = (seconds(pod.settings[f"http.shutdown_{part}"]) for part in ("delay", "grace"))
    require(pod.spec["terminationGracePeriodSeconds"] > delay + grace, "Kubernetes waits for the longest stop")
    probe = pod.container["readinessProbe"]
    if has_peers:
        require(delay > probe["periodSeconds"] * probe["failureThreshold"], "a node serves until its readiness probe has failed")
        require(probe.get("initialDelaySeconds", 0) >= 15, "a new node has time to get its shards before the next one stops")


def roll(name: str, servers: Rig, narad: pathlib.Path) -> None:
    begun = time.monotonic()
    narads = Installation(namespace_for(name, servers, narad), servers)
    first, is_cluster = narads.pods[0], len(narads.pods) > 1
    check_stop_times(first, is_cluster)
    require(first.request(narads.port, "GET", "/v1/topics", None, {})[0] == 401, "clients need a password")
    narads.wait_for_shares()
    narads.create_topic()
    for partition in range(PARTITIONS):
        narads.produce(first, f"?partition={partition}")
    narads.lease_all(narads.pods[-1])

    leader = narads.shard_owners()[0] if is_cluster else first.name
    [old] = [pod for pod in narads.pods if pod.name == leader]
    narads.replace(old)
    narads.wait_for_shares()

    new = narads.pods[old.ordinal]
    # Only a stop in order keeps these leases: a takeover would have ended them.
    for receipt in narads.receipts:
        narads.call(new, "POST", f"{TOPIC}/ack?receipt_handle={receipt}")
    narads.produce(new)
    narads.lease_all(new)
    for pod in narads.pods:
        require("is no setting" not in pod.log.read_text(), f"{pod.name} knows each of its variables")
        pod.end()
    took = time.monotonic() - begun
    print(f"kubernetes: {name}: replaced {old.name}, kept its leases, and delivered all {len(narads.accepted)} messages ({took:.0f} s)")


def main() -> None:
    os.umask(0o022)
    with rig(sys.argv[1], 1) as servers:
        # The user of the pods must reach its volumes and the program.
        servers.root.chmod(0o711)
        narad = servers.root / "narad"
        shutil.copyfile(servers.narad, narad)
        narad.chmod(0o755)
        for name in ["broker.yaml", "cluster.yaml"]:
            roll(name, servers, narad)


if __name__ == "__main__":
    main()
