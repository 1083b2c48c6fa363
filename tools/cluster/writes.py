"""Counts the writes to the bucket for 1,000 messages: `python3 tools/cluster/writes.py NARAD`. Needs Linux.

The messages have keys, and come 50 a second. Each request to the store takes 100 ms longer. A single broker gets them first, then a
default topic of three nodes, and then a spread one.
"""

import concurrent.futures
import re
import signal
import sys
import time

from relays import Relays
from rig import Node, rig

MESSAGES = 1000
RATE = 50


def writes_of(nodes: list[Node]) -> int:
    pattern = r"(?m)^narad_bucket_writes_total\S* (\S+)"
    return sum(int(count) for node in nodes for count in re.findall(pattern, node.call("GET", "/metrics")))


def count_writes(nodes: list[Node], topic: str, settings: dict[str, int]) -> int:
    """Creates the topic, and produces to the nodes in turn."""
    nodes[0].call("POST", "/v1/topics", {"name": topic, **settings})
    before, begun = writes_of(nodes), time.monotonic()

    def produce(number: int) -> None:
        time.sleep(max(0, begun + number / RATE - time.monotonic()))
        nodes[number % len(nodes)].call("POST", f"/v1/topics/{topic}/produce?key={number}", "a message")

    with concurrent.futures.ThreadPoolExecutor(RATE) as pool:
        list(pool.map(produce, range(MESSAGES)))
    return writes_of(nodes) - before


def main() -> None:
    with rig(sys.argv[1], etcd_servers=1) as cluster:
        single, relays = cluster.broker("single", "--bucket", "s3://test/single"), Relays(0.1)
        for node in (single, *cluster.nodes):
            relays.put_before_the_store(node)
        single.start()
        single.wait_until_ready()
        print(f"{count_writes([single], 'default', {})} writes of a single broker", flush=True)
        single.end(signal.SIGTERM)
        cluster.start_nodes()
        print(f"{count_writes(cluster.nodes, 'default', {})} writes for a default topic of a cluster", flush=True)
        print(f"{count_writes(cluster.nodes, 'spread', {'partitions': 6})} writes for a topic in six shards")


main()
