"""Runs Kafka's clients on a cluster, and checks that an event really hits their partitions and the coordinator of a group."""

import contextlib
import hashlib
import itertools
import re
from collections.abc import Iterator
from typing import Any

from kafka_load import MEMBERS, TOPIC, Group, KafkaLoad
from rig import Rig, free_port, require, wait_until

SHARDS = 6
# The leader's shard coordinates the classic group, and this one the group of KIP-848.
OTHER_SHARD = 3


def group_in(shard: int, protocol: str) -> Group:
    """Returns a group that `shard` coordinates. The hash is that of narad-server/broker/src/routing/coordinators.rs."""
    names = (f"{protocol}-{number}" for number in itertools.count())
    return Group(next(name for name in names if hashlib.sha256(f"kafka.{name}".encode()).digest()[0] % SHARDS == shard), protocol)


def partitions(cluster: Rig) -> Any:
    return cluster.up()[0].call("GET", f"/v1/topics/{TOPIC}")["partition_stats"]


class KafkaHits:
    """Call `listen` before the nodes start, and `start` when they are ready."""

    load: KafkaLoad

    def __init__(self) -> None:
        self.groups = {0: group_in(0, "classic"), OTHER_SHARD: group_in(OTHER_SHARD, "consumer")}

    def listen(self, cluster: Rig) -> None:
        for node in cluster.nodes:
            node.env["NARAD_KAFKA_ADDR"] = f"127.0.0.1:{free_port()}"

    def start(self, cluster: Rig) -> None:
        settings = {"bootstrap.servers": ",".join(node.env["NARAD_KAFKA_ADDR"] for node in cluster.nodes)}
        self.load = KafkaLoad(cluster.nodes[0], settings, list(self.groups.values()), pause=0.5)

    def wait_for_members(self, cluster: Rig, shard: int) -> str:
        """Waits until all members of the group of `shard` have joined at its owner. Returns the name of that node."""
        series = rf'(?m)^narad_group_members\{{.*group="kafka:{self.groups[shard].name}".*\}} {MEMBERS}$'
        owner = cluster.owner_of(shard)
        wait_until(f"{owner.name} has the members of {self.groups[shard].name}", lambda: re.search(series, owner.call("GET", "/metrics")))
        return owner.name

    @contextlib.contextmanager
    def moving_a_partition_of(self, cluster: Rig, shard: int) -> Iterator[int]:
        """The block must bring the partition that it gets to another node. The clients must go on there, before anything moves back."""
        partition = next(int(stats["index"]) for stats in partitions(cluster) if stats["shard"] == shard)
        before = self.wait_for_members(cluster, shard)
        # These are on their way when the event begins.
        self.load.send_round()
        yield partition
        self.load.wait_for(self.load.send_round())
        require(partitions(cluster)[partition]["owner_node"] != before, f"partition {partition} of {TOPIC} has left {before}")

    @contextlib.contextmanager
    def changing_the_owner_of(self, cluster: Rig, shard: int) -> Iterator[None]:
        """The block must bring `shard` to another node, with a partition and with the coordinator of a group."""
        before = cluster.owners()[shard]
        with self.moving_a_partition_of(cluster, shard):
            yield
        require(self.wait_for_members(cluster, shard) != before, f"the coordinator of {self.groups[shard].name} has left {before}")
