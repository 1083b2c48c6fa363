"""Starts a single broker or a cluster as in production: with a bucket, with security on, and with its log in a pipe."""

import base64
import contextlib
import os
import subprocess
import threading
from collections.abc import Iterator
from typing import Any

from brokers import PASSWORD, Key, refuse_panics
from rig import Failure, Node, Rig, etcd_cluster, free_port, require, wait_until


class Deployed(Node):
    """A broker or a node that also speaks SQS and Kafka's protocol. A thread copies its log from the pipe to `NAME.log`."""

    def __init__(self, rig: Rig, name: str, flags: list[str], env: dict[str, str]) -> None:
        super().__init__(rig.root, name, [], {**rig.env, "NARAD_ADMIN_PASSWORD": PASSWORD, **env})
        self.sqs_port, self.kafka_port, self.store = free_port(), free_port(), rig.store
        self.command = [rig.narad, "serve", "--data-dir", "data", *flags]
        self.command += ["--addr", f"127.0.0.1:{self.port}", "--sqs-addr", f"127.0.0.1:{self.sqs_port}"]
        self.command += ["--kafka-addr", f"127.0.0.1:{self.kafka_port}"]
        self.login = {"Authorization": "Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()).decode()}
        self.reads_log = threading.Event()
        self.reads_log.set()

    def start(self) -> None:
        # An interrupted rig kills its store first. A thread that starts a broker after that would leave it behind.
        require(self.store.child and self.store.child.poll() is None, "the store runs")
        self.dir.mkdir(exist_ok=True)
        reader, writer = os.pipe()
        self.child = subprocess.Popen(self.command, cwd=self.dir, env=self.env, stdout=writer, stderr=writer, start_new_session=True)
        os.close(writer)
        threading.Thread(target=self.copy_log, args=(reader,), daemon=True).start()

    def copy_log(self, reader: int) -> None:
        with open(reader, "rb", buffering=0) as pipe, self.log.open("ab", buffering=0) as log:
            while self.reads_log.wait() and (data := pipe.read(1 << 16)):
                log.write(data)

    @contextlib.contextmanager
    def log_reader_paused(self) -> Iterator[None]:
        self.reads_log.clear()
        try:
            yield
        finally:
            self.reads_log.set()

    def is_running(self) -> bool:
        return self.child is not None and self.child.poll() is None

    def kafka_address(self) -> str:
        """Returns where Kafka's clients reach it."""
        return self.env.get("NARAD_KAFKA_ADVERTISE", f"127.0.0.1:{self.kafka_port}")

    def call(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        """Asks as the admin."""
        try:
            return super().call(method, path, body, {**self.login, **(headers or {})})
        except OSError as error:
            raise Failure(f"{self.name}: {method} {path}: {error!r}") from error


class Deployment:
    """A single broker, or a cluster of two nodes with an etcd of its own. Its objects are below `name` in the rig's bucket."""

    def __init__(self, rig: Rig, name: str, *, is_cluster: bool, env: dict[str, str] | None = None) -> None:
        self.name, self.is_cluster = name, is_cluster
        self.etcd, self.etcd_urls = etcd_cluster(rig.root, f"{name}-etcd", 1 if is_cluster else 0)
        flags, env = ["--bucket", f"s3://test/{name}"], env or {}
        if is_cluster:
            flags += ["--etcd", self.etcd_urls[0]]
            self.nodes = [Deployed(rig, f"{name}-{letter}", flags, {**env, "NARAD_CLUSTER_SHARDS": "2"}) for letter in "ab"]
            for node in self.nodes:
                node.command += ["--advertise", node.url]
        else:
            self.nodes = [Deployed(rig, name, flags, env)]
        rig.all += [*self.nodes, *self.etcd]
        # What clients log in with. `start` makes them.
        self.token, self.login, self.key = "", dict[str, str](), Key()

    def start(self) -> None:
        for process in [*self.etcd, *self.nodes]:
            process.start()
        self.settle()
        self.token = self.nodes[0].call("POST", "/v1/users/admin/tokens", {})["token"]
        key = self.nodes[0].call("POST", "/v1/users/admin/keys", {})
        self.login, self.key = {"Authorization": f"Bearer {self.token}"}, Key(key["access_key_id"], key["secret_access_key"])
        for node in self.nodes:
            node.login = self.login

    def kafka_settings(self) -> dict[str, Any]:
        """Returns what librdkafka needs to connect and to log in."""
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "$token", "sasl.password": self.token}
        return {"bootstrap.servers": ",".join(node.kafka_address() for node in self.nodes), **login}

    def settle(self) -> None:
        """Waits until each node is ready and serves a shard."""
        for node in self.nodes:
            node.wait_until_ready()
        if self.is_cluster:
            wait_until(f"each node of {self.name} serves a shard", self.is_spread)

    def is_spread(self) -> bool:
        shards = self.nodes[0].call("GET", "/v1/cluster/shards")["shards"]
        is_degraded = any(node.call("GET", "/readyz").get("degraded") for node in self.nodes)
        return {shard.get("owner_node") for shard in shards} == {node.name for node in self.nodes} and not is_degraded

    def end(self) -> None:
        """Kills its processes. A panic in a log is a failure."""
        for process in [*self.nodes, *self.etcd]:
            process.end()
        for node in self.nodes:
            refuse_panics(node)
