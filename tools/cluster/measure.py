"""Measures a cluster on this machine: `python3 tools/cluster/measure.py NARAD [ROUNDS [MINUTES]]`.

It produces to one, two and three nodes. Then it produces to a single broker, to the owner of a shard and to another node in turn, all on
the same store. Each figure is the median of ROUNDS (5). Last come takeovers and hand-overs under a load that has run for MINUTES (10).
"""

import concurrent.futures
import json
import os
import pathlib
import re
import signal
import statistics
import sys
import time
from collections import defaultdict

from load import TOPIC, Load
from rig import Node, Rig, require, rig, wait_until

ROUNDS = int(sys.argv[2]) if len(sys.argv) > 2 else 5
MINUTES = float(sys.argv[3]) if len(sys.argv) > 3 else 10


def of_process(node: Node, file: str) -> str:
    return pathlib.Path(f"/proc/{node.child and node.child.pid}/{file}").read_text()


def processor_seconds(nodes: list[Node]) -> float:
    return sum(int(ticks) for node in nodes for ticks in of_process(node, "stat").split()[13:15]) / os.sysconf("SC_CLK_TCK")


def idle(cluster: Rig) -> None:
    node = cluster.nodes[0]
    node.start()
    node.wait_until_ready()
    wait_until("one node serves all shards", cluster.is_served)
    time.sleep(15)
    before = re.findall("(?m)^narad_bucket_writes_total .*", node.call("GET", "/metrics"))[0]
    time.sleep(15)
    megabytes = int(re.findall(r"VmRSS:\s+(\d+)", of_process(node, "status"))[0]) / 1000
    print(f"a node with 6 idle shards: {megabytes:.0f} MB; no write in 15 s: {before in node.call('GET', '/metrics').splitlines()}")


def rate_at(cluster: Rig, node: Node, topic: str, connections: int) -> tuple[float, float]:
    """Produces for 3 s. Returns the number of messages, and that of each second."""
    output = cluster.run("--server", node.url, "--json", "bench", topic, "--connections", str(connections), "--duration", "3s")
    result = json.loads(output.splitlines()[0])
    return result["messages"], result["messages"] / result["seconds"]


def grow(cluster: Rig) -> None:
    """Starts the other nodes one by one. Each node that runs gets the same load."""
    cluster.nodes[0].call("POST", "/v1/topics", {"name": "grow", "partitions": 6})
    for count, node in enumerate(cluster.nodes, 1):
        if not node.is_up:
            node.start()
            node.wait_until_ready()
        wait_until("each node has its share", lambda: cluster.owners().count(cluster.up()[-1].name) >= 2 and cluster.is_served())
        time.sleep(2)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            totals = [sum(pool.map(lambda one: rate_at(cluster, one, "grow", 16)[1], cluster.up())) for _ in range(ROUNDS)]
        print(f"produce with 16 connections at each of {count} nodes: {statistics.median(totals):.0f}/s")
    cluster.nodes[0].call("DELETE", "/v1/topics/grow")


def produce(cluster: Rig) -> None:
    single = cluster.broker("single", "--bucket", "s3://test/single")
    single.start()
    single.wait_until_ready()
    for node in (single, cluster.nodes[0]):
        node.call("POST", "/v1/topics", {"name": "bench", "spread": False})
    name = cluster.nodes[0].call("GET", "/v1/topics/bench")["partition_stats"][0]["owner_node"]
    owner, other, _ = sorted(cluster.nodes, key=lambda node: node.name != name)
    rates, times = defaultdict[str, list[float]](list), defaultdict[str, list[float]](list)
    for _round in range(ROUNDS):
        for where, node, all_nodes in (("single", single, [single]), ("owner", owner, cluster.nodes), ("other", other, cluster.nodes)):
            before = processor_seconds(all_nodes)
            messages, rate = rate_at(cluster, node, "bench", 64)
            rates[where].append(rate)
            times[where].append((processor_seconds(all_nodes) - before) / messages * 1e6)
    for where in rates:
        rate, cost = (statistics.median(one / base for one, base in zip(of[where], of["single"], strict=True)) for of in (rates, times))
        print(f"produce at {where}: {statistics.median(rates[where]):.0f}/s; of a single broker: {rate:.2f} rate, {cost:.2f} processor time")
    single.end(signal.SIGTERM)


def wake(cluster: Rig) -> None:
    """Times messages from a produce at one node to a consumer that waits at another. They go to the partitions in turn."""
    producer, consumer, _ = cluster.nodes
    producer.call("POST", "/v1/topics", {"name": "wake", "partitions": 6, "visibility_timeout_ms": 600_000})
    seconds = []
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for _message in range(60):
            waiting = pool.submit(consumer.call, "GET", "/v1/topics/wake/consume?wait=10s")
            time.sleep(0.05)
            begun = time.monotonic()
            producer.call("POST", "/v1/topics/wake/produce", "wake up")
            require(waiting.result(), "the consumer gets the message")
            seconds.append(time.monotonic() - begun)
    print(f"from a produce to a consumer that waits at another node: {statistics.median(seconds) * 1000:.0f} ms in the median")


def change_owners(cluster: Rig) -> None:
    load, hand_overs, takeovers = Load(cluster, pause=0.01), [], []
    time.sleep(MINUTES * 60)
    for node in cluster.nodes * 2:
        node.is_up = False
        node.end()
        takeovers.append(wait_until("the others serve all shards", cluster.is_served))
        node.start()
        cluster.settle(is_even=False)
    for node in cluster.nodes * 2:
        load.slowest = 0
        partition = next(one["index"] for one in node.call("GET", TOPIC)["partition_stats"] if one["owner_node"] != node.name)
        cluster.run("--server", node.url, "cluster", "move", "load", str(partition), "--to", node.name)
        time.sleep(2)
        hand_overs.append(load.slowest)
    for what, seconds in (("takeover after kill -9", takeovers), ("slowest request in a hand-over", hand_overs)):
        print(f"{what}: {statistics.median(seconds):.1f} s in the median, {max(seconds):.1f} s at worst")
    print(load.finish())


def main() -> None:
    with rig(sys.argv[1], etcd_servers=1) as cluster:
        idle(cluster)
        grow(cluster)
        cluster.settle(is_even=False)
        produce(cluster)
        wake(cluster)
        change_owners(cluster)


main()
