"""Runs a cluster of `examples/bespoke-broker`: `python3 tools/cluster/bespoke.py BESPOKE_BROKER NARAD`.

A topic with that broker's own plugins survives a takeover. The stock broker NARAD lacks them, and must not join.
"""

import os
import sys

from rig import refuses, require, rig, wait_until

TOPIC = {"name": "letters", "partitions": 6, "codec": "rot13", "retention": {"name": "newest", "segments": 10}}


def main() -> None:
    with rig(sys.argv[1], etcd_servers=1) as cluster:
        cluster.start_nodes()
        first, second, _ = cluster.nodes
        first.call("POST", "/v1/topics", TOPIC)
        for partition in range(6):
            first.call("POST", f"/v1/topics/letters/produce?partition={partition}", f"hello {partition}")

        stock = cluster.node("stock")
        stock.command[0] = os.path.abspath(sys.argv[2])
        refuses(stock, "which this broker was built without")

        first.is_up = False
        first.end()
        wait_until("the others serve all shards", cluster.is_served)
        for partition in range(6):
            message = second.call("GET", f"/v1/topics/letters/consume?partition={partition}&wait=10s")
            require(message and message["payload"] == f"hello {partition}", f"partition {partition} has its message")
        print("bespoke: 1 passed, 0 failed")


main()
