"""Measures a restart of all nodes in turn, and takeovers, under load and with a distant store. Needs Linux.

With --old, the nodes begin with that program, so the restart is an upgrade. The exit status is 1 if the restart fails a request or
repeats an acked message, or if a message is lost.
"""

import argparse
import os
import signal
import statistics
import time

from load import Load
from relays import Relays
from rig import Rig, require, rig, wait_until


def restart(cluster: Rig, load: Load, narad: str, is_upgrade: bool) -> bool:
    """Restarts each node with `narad`. Returns true if no client has noticed it."""
    is_unnoticed = True
    waiting = list(cluster.nodes)
    while waiting:
        # As the manual says, an upgrade takes the leader last.
        leader = cluster.owners()[0] if is_upgrade else None
        node = next((node for node in waiting if node.name != leader), waiting[0])
        waiting.remove(node)
        begun, load.failures, load.repeats, load.slowest = time.monotonic(), [], 0, 0
        node.is_up = False
        require(node.end(signal.SIGTERM) == 0, f"{node.name} ends with 0")
        stop = time.monotonic() - begun
        node.command[0] = narad
        node.start()
        cluster.settle()
        time.sleep(2)
        counts = f"{len(load.failures)} failed requests, the slowest {load.slowest:.1f} s, {load.repeats} repeats"
        print(f"restart of {node.name}: {stop:.1f} s to stop, {counts}", *load.failures[:5], sep="\n  ", flush=True)
        is_unnoticed &= not (load.failures or load.repeats)
    return is_unnoticed


def kill(cluster: Rig, kills: int, rest: float) -> None:
    seconds = list[float]()
    for number in range(kills):
        time.sleep(rest)
        node = cluster.nodes[number % len(cluster.nodes)]
        node.is_up = False
        node.end()
        seconds.append(wait_until("the others serve all shards", cluster.is_served))
        node.start()
        cluster.settle()
    if seconds:
        print(f"{kills} takeovers after kill -9: {statistics.median(seconds):.1f} s in the median, {max(seconds):.1f} s at worst")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", help="the program")
    parser.add_argument("--old", help="the program before the restart (default: the same)")
    parser.add_argument("--latency", type=int, default=100, help="milliseconds for each request to the store (default: 100)")
    parser.add_argument("--write-interval", default="0s", help="bucket.write_interval (default: 0s)")
    parser.add_argument("--kills", type=int, default=6, help="the number of takeovers (default: 6)")
    parser.add_argument("--load", type=float, default=20, help="seconds of load before the restart and each kill (default: 20)")
    arguments = parser.parse_args()
    with rig(arguments.old or arguments.narad, etcd_servers=1) as cluster:
        relays = Relays(arguments.latency / 1000)
        for node in cluster.nodes:
            relays.put_before_the_store(node)
            node.env["NARAD_BUCKET_WRITE_INTERVAL"] = arguments.write_interval
        cluster.start_nodes()
        load = Load(cluster, pause=0.01)
        time.sleep(arguments.load)
        is_unnoticed = restart(cluster, load, os.path.abspath(arguments.narad), is_upgrade=bool(arguments.old))
        kill(cluster, arguments.kills, arguments.load)
        print(load.finish())
        require(is_unnoticed, "no client has noticed the restart")


main()
