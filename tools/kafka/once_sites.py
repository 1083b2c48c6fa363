"""Where the transactional programs run: at a single broker, at one with a bucket, or in a cluster. Each has its own failures."""

import abc
import contextlib
import pathlib
import shutil
from collections.abc import Callable, Iterator
from typing import Any

from kafka_broker import Broker, free_port, request, running, wait_until

# isort: split
# `kafka_broker` has added their folders to the path.
import brokers
import rig
from tool_installs import need


class Site(abc.ABC):
    # The folder for all processes.
    root: pathlib.Path
    # The bootstrap servers.
    addresses: str

    @abc.abstractmethod
    def v1(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to a broker that is up."""

    @abc.abstractmethod
    def failures(self) -> Iterator[Callable[[], None]]:
        """Yields steps. Each returns when all partitions are served again."""


class Single(Site):
    def __init__(self, broker: Broker) -> None:
        self.broker, self.root, self.addresses = broker, broker.dir.parent, broker.target.address

    def v1(self, method: str, path: str, body: object = None) -> Any:
        return self.broker.v1(method, path, body)

    def failures(self) -> Iterator[Callable[[], None]]:
        yield from [self.kill_the_broker] * 2

    def kill_the_broker(self) -> None:
        self.broker.end()
        self.broker.begin()


class WithBucket(Single):
    def failures(self) -> Iterator[Callable[[], None]]:
        yield from [self.kill_the_broker, self.lose_the_disk, self.lose_the_disk]

    def lose_the_disk(self) -> None:
        self.broker.end()
        shutil.rmtree(self.broker.dir)
        self.broker.begin()


class Cluster(Site):
    def __init__(self, cluster: rig.Rig) -> None:
        for node in cluster.nodes:
            node.env["NARAD_KAFKA_ADDR"] = f"127.0.0.1:{free_port()}"
        self.cluster, self.root, self.addresses = cluster, cluster.root, ",".join(node.env["NARAD_KAFKA_ADDR"] for node in cluster.nodes)
        self.spared = set[int]()

    def v1(self, method: str, path: str, body: object = None) -> Any:
        return request(self.cluster.up()[0].port, method, f"/v1/{path}", body)

    def failures(self) -> Iterator[Callable[[], None]]:
        """Goes on until a takeover has hit each shard, and so each partition and each coordinator."""
        self.spared = set(range(len(self.cluster.owners())))
        while self.spared:
            yield self.kill_a_node
            yield self.hand_shards_back

    def kill_a_node(self) -> None:
        owners = self.cluster.owners()
        node = max(self.cluster.nodes, key=lambda node: sum(owners[shard] == node.name for shard in self.spared))
        self.spared = {shard for shard in self.spared if owners[shard] != node.name}
        node.is_up = False
        node.end()
        shutil.rmtree(node.dir)
        wait_until("the others serve all shards", self.cluster.is_served)

    def hand_shards_back(self) -> None:
        for node in self.cluster.nodes:
            if not node.is_up:
                node.start()
        self.cluster.settle(is_even=False)


@contextlib.contextmanager
def single(narad: str) -> Iterator[Site]:
    with running(narad) as broker:
        yield Single(broker)


@contextlib.contextmanager
def bucket(narad: str) -> Iterator[Site]:
    need(*rig.PROGRAMS)
    with rig.rig(narad, etcd_servers=0) as services:
        broker = Broker(services.root, narad, security=False)
        broker.command += ["--bucket", rig.BUCKET]
        broker.env |= {name: value for name, value in services.env.items() if name.startswith("AWS_")}
        services.all.append(broker)
        broker.begin()
        yield WithBucket(broker)
        brokers.refuse_panics(broker)


@contextlib.contextmanager
def cluster(narad: str) -> Iterator[Site]:
    need(*rig.PROGRAMS)
    with rig.rig(narad, etcd_servers=1) as services:
        site = Cluster(services)
        services.start_nodes()
        yield site
        for node in services.nodes:
            brokers.refuse_panics(node)
