"""Measures one change of a topic in a cluster: `python3 tools/cluster/changes.py NARAD TOPICS [CHANGES]`.

A single broker creates TOPICS topics, and three nodes take its bucket over. The figures are sums over the nodes, without what they use
while idle, and averages of CHANGES (40) changes. It needs Linux and `ss`.
"""

import pathlib
import re
import signal
import subprocess
import sys
import time

from rig import BUCKET, Node, Rig, rig, wait_until

CHANGES = int(sys.argv[3]) if len(sys.argv) > 3 else 40
# A shard follows the metadata at most once a second. With this pause, each change gets a round of its own.
PAUSE = 1.5


def create_topics(cluster: Rig, count: int) -> None:
    single = cluster.broker("single")
    single.start()
    single.wait_until_ready()
    for number in range(count):
        single.call("POST", "/v1/topics", {"name": f"topic-{number}", "partitions": 1})
    single.end(signal.SIGTERM)
    single.command += ["--bucket", BUCKET]
    single.start()
    wait_until("the bucket has the topics", lambda: single.call("GET", "/readyz"), 600)
    single.end(signal.SIGTERM)


def used_by(node: Node) -> list[float]:
    """Returns the bytes of the calls that it has answered, and the bytes that it wrote to the bucket."""
    metrics = node.call("GET", "/metrics")
    written = re.findall(r"(?m)^narad_bucket_(?:written|checkpoint)_bytes_total\S* (\S+)", metrics)
    port = node.env["NARAD_CLUSTER_ADDR"].split(":")[1]
    sockets = subprocess.run(["ss", "-tinH", f"sport = :{port}"], capture_output=True, text=True, check=True).stdout
    return [sum(map(float, re.findall(r"bytes_(?:sent|received):(\d+)", sockets))), sum(map(float, written))]


def has_checkpoint(node: Node) -> bool:
    time.sleep(3)
    return not any(map(float, re.findall(r"(?m)^narad_bucket_checkpoint_age_seconds\S* (\S+)", node.call("GET", "/metrics"))))


def ticks_of(nodes: list[Node]) -> int:
    stats = (pathlib.Path(f"/proc/{node.child and node.child.pid}/stat").read_text() for node in nodes)
    return sum(int(ticks) for stat in stats for ticks in stat.split()[13:15])


def measure(cluster: Rig, is_idle: bool) -> list[float]:
    """Returns the processor time in milliseconds, the bytes between nodes and those to the bucket, for each pause."""
    before, ticks = [used_by(node) for node in cluster.nodes], ticks_of(cluster.nodes)
    begun = time.monotonic()
    for number in range(CHANGES):
        if not is_idle:
            cluster.nodes[number % 3].call("PATCH", "/v1/topics/topic-0", {"max_in_flight_per_partition": 100 + number})
        time.sleep(max(0, begun + (number + 1) * PAUSE - time.monotonic()))
    ticks = ticks_of(cluster.nodes) - ticks
    after = [used_by(node) for node in cluster.nodes]
    sent = [sum(new[index] - old[index] for old, new in zip(before, after, strict=True)) for index in range(2)]
    return [total / CHANGES for total in (ticks * 10, *sent)]


def report(cluster: Rig) -> None:
    for node in cluster.nodes:
        node.start()
    wait_until("the nodes are ready", lambda: all(node.call("GET", "/readyz") for node in cluster.nodes), 600)
    cluster.settle(is_even=False)
    cluster.nodes[0].call("PATCH", "/v1/topics/topic-0", {"max_in_flight_per_partition": 99})
    # The first checkpoints of a node store what its start has written.
    wait_until("all checkpoints are made", lambda: all(map(has_checkpoint, cluster.nodes)), 600)
    idle, busy = measure(cluster, is_idle=True), measure(cluster, is_idle=False)
    for what, one, other in zip(("ms of processor time", "bytes between nodes", "bytes to the bucket"), busy, idle, strict=True):
        print(f"{one - other:.0f} {what} for a change, beside {other / PAUSE:.0f} in an idle second", flush=True)


if __name__ == "__main__":
    with rig(sys.argv[1], etcd_servers=1) as running:
        create_topics(running, int(sys.argv[2]))
        report(running)
