"""Shows a cluster on this machine: `python3 tools/cluster/demo.py [NARAD [KILLS]]`.

It starts three nodes, puts load on them, and kills one after the other with `kill -9`.
"""

import argparse
import contextlib
import http.client
import itertools
import time
from collections.abc import Callable

from load import Load
from rig import Failure, Rig, rig


def show(cluster: Rig, load: Load, until: Callable[[], bool]) -> None:
    """Prints the owners and the rates each second."""
    for _ in range(90):
        before = len(load.accepted), len(load.delivered)
        time.sleep(1)
        rates = f"{len(load.accepted) - before[0]:4} accepted/s  {len(load.delivered) - before[1]:4} delivered/s"
        with contextlib.suppress(OSError, http.client.HTTPException, Failure):
            print(f"  owners of shards 0 to 5: {' '.join(cluster.owners())}   {rates}", flush=True)
            if until():
                return
    raise Failure("the cluster does not recover")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("narad", nargs="?", default="target/release/narad", help="the program (%(default)s)")
    parser.add_argument("kills", nargs="?", type=int, default=3, help="how often a node is killed (%(default)s)")
    options = parser.parse_args()
    print("starting etcd, a store and three nodes", flush=True)
    with rig(options.narad, etcd_servers=1) as cluster:
        cluster.start_nodes()
        print("consoles:", *(f"{node.url}/console/" for node in cluster.nodes))
        load = Load(cluster, pause=0)
        for node in itertools.islice(itertools.cycle(cluster.nodes), options.kills):
            show(cluster, load, lambda: len(set(cluster.owners())) == 3 and cluster.is_served())
            print(f"kill -9 of node {node.name}")
            node.is_up = False
            node.end()
            show(cluster, load, cluster.is_served)
            print(f"node {node.name} starts again")
            node.start()
            node.wait_until_ready()
        show(cluster, load, cluster.is_served)
        print(load.finish())


with contextlib.suppress(KeyboardInterrupt):
    main()
