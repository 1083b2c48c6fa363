"""Tries the failures of a cluster on real processes: `python3 tools/cluster/faults.py NARAD PART [SECONDS]`. It needs confluent-kafka.

In the part `deaths`, a single broker grows into three nodes, which are changed and killed. In `cuts`, three nodes are paused and cut off.
In the end they are backed up, and shrink to one broker. Every message that was answered 202 must be delivered, and no offset may have two
contents. Kafka's clients must lose, repeat and reorder no record, and keep their commits. The load runs for SECONDS (2) before the first
failure. Each request of a node to the store takes 100 ms, except while the cluster gets ready for the next failure.
"""

import concurrent.futures
import contextlib
import http.server
import json
import re
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable

from kafka_hits import OTHER_SHARD, KafkaHits
from load import TOPIC, Load
from relays import Relays
from rig import BUCKET, Failure, Node, Process, Rig, refuses, require, rig, wait_until

WARM_UP = float(sys.argv[3]) if len(sys.argv) > 3 else 2
TAKEOVERS: list[float] = []
RELAYS = Relays(latency=0.1)
KAFKA = KafkaHits()


def follower(cluster: Rig) -> Node:
    leader = cluster.owner_of(0)
    return next(node for node in cluster.nodes if node is not leader)


def kill(cluster: Rig, node: Node) -> float:
    """Returns how long the others take to serve all shards."""
    node.is_up = False
    node.end()
    return wait_until("the others serve all shards", cluster.is_served)


def kill_a_coordinator_and_lose_its_disk(cluster: Rig) -> None:
    node = cluster.owner_of(OTHER_SHARD)
    with KAFKA.changing_the_owner_of(cluster, OTHER_SHARD):
        TAKEOVERS.append(kill(cluster, node))
    shutil.rmtree(node.dir)
    node.start()


def kill_an_owner(cluster: Rig) -> None:
    node = follower(cluster)
    TAKEOVERS.append(kill(cluster, node))
    node.start()


def kill_the_leader(cluster: Rig) -> None:
    node = cluster.owner_of(0)
    with KAFKA.changing_the_owner_of(cluster, 0):
        TAKEOVERS.append(kill(cluster, node))
    node.start()


def etcd_leader(cluster: Rig) -> Process:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    # An election may be running.
    for server, url in list(zip(cluster.etcd, cluster.etcd_urls, strict=True)) * 30:
        with direct.open(f"{url}/v3/maintenance/status", b"{}", timeout=10) as answer:
            status = json.load(answer)
        if status.get("leader") == status["header"]["member_id"]:
            return server
        time.sleep(0.1)
    raise Failure("etcd has no leader")


def kill_the_leader_with_that_of_etcd(cluster: Rig) -> None:
    server, node = etcd_leader(cluster), cluster.owner_of(0)
    server.end()
    kill(cluster, node)
    server.start()
    node.start()


def pause(cluster: Rig, node: Node) -> None:
    node.is_up = False
    node.send(signal.SIGSTOP)
    time.sleep(max(2, 9.5 - wait_until("the others serve all shards", cluster.is_served)))
    # Requests reach it while it does not know yet that it was replaced.
    node.is_up = True
    time.sleep(0.5)
    node.send(signal.SIGCONT)


def pause_the_leader(cluster: Rig) -> None:
    pause(cluster, cluster.owner_of(0))


def pause_an_owner(cluster: Rig) -> None:
    pause(cluster, follower(cluster))


def pause_a_node_in_a_hand_over(cluster: Rig) -> None:
    node, path = follower(cluster), "/v1/cluster/members/{}/decommission"
    node.call("POST", path.format(node.name))
    time.sleep(0.02)
    pause(cluster, node)
    cluster.owner_of(0).call("DELETE", path.format(node.name))


def delete_and_create_a_topic_while_its_node_is_away(cluster: Rig) -> None:
    leader, node, topic = cluster.owner_of(0), follower(cluster), {"name": "again", "partitions": 6}
    leader.call("POST", "/v1/topics", topic)
    for partition in range(6):
        leader.call("POST", f"/v1/topics/again/produce?partition={partition}", "old")
    node.is_up = False
    node.end()
    leader.call("DELETE", "/v1/topics/again")
    leader.call("POST", "/v1/topics", topic)
    node.start()
    cluster.settle()
    require(not node.call("GET", "/v1/topics/again/consume?wait=1s"), "the new topic has none of the old messages")


def freeze(processes: list[Process], seconds: float) -> None:
    for number in (signal.SIGSTOP, signal.SIGCONT):
        for process in processes:
            process.send(number)
        time.sleep(seconds if number == signal.SIGSTOP else 0)


def freeze_the_bucket(cluster: Rig) -> None:
    freeze([cluster.store], 5)


def freeze_etcd(cluster: Rig) -> None:
    freeze(cluster.etcd, 8)


def stop_and_wipe_etcd(cluster: Rig) -> None:
    for server in cluster.etcd:
        server.end()
        shutil.rmtree(server.dir)
    time.sleep(5)
    cluster.nodes[1].call("POST", "/v1/topics", {"name": "without-etcd"})
    for server in cluster.etcd:
        server.start()


def drain_a_node_and_let_it_back(cluster: Rig) -> None:
    node, server = cluster.owner_of(0), ("--server", cluster.nodes[1].url)
    with KAFKA.changing_the_owner_of(cluster, 0):
        cluster.run(*server, "cluster", "drain", node.name)
    require(node.name not in cluster.owners(), "a drained node owns nothing")
    require(re.search(f"(?m)^{node.name} .* draining", cluster.run(*server, "cluster", "members")), "the list says so")
    detailed = cluster.run(*server, "cluster", "members", "--detail")
    require(re.search(f"(?m)^{node.name} .* draining +0", detailed), "the node says that it has no backlog")
    cluster.run(*server, "cluster", "drain", node.name, "--cancel")


def place_a_shard(cluster: Rig) -> None:
    """It does not go to the leader, so the move that follows goes from one node to another."""
    stats = next(stats for stats in cluster.nodes[0].call("GET", TOPIC)["partition_stats"] if stats["shard"] == OTHER_SHARD)
    node = next(node for node in cluster.nodes if node.name not in (stats["owner_node"], cluster.owners()[0]))
    with KAFKA.changing_the_owner_of(cluster, OTHER_SHARD):
        cluster.run("--server", node.url, "cluster", "move", "load", str(stats["index"]), "--to", node.name)
    require(cluster.owner_of(OTHER_SHARD) is node, "the shard is where it was placed")


def move_a_partition_and_spread_the_topics(cluster: Rig) -> None:
    command = ["--server", cluster.nodes[1].url, "cluster"]

    def shards(topic: str) -> list[int]:
        return [stats["shard"] for stats in cluster.nodes[1].call("GET", topic)["partition_stats"]]

    to = shards(TOPIC)[0]
    # This move pauses the shards of both coordinators.
    KAFKA.wait_for_members(cluster, OTHER_SHARD)
    with KAFKA.moving_a_partition_of(cluster, 0) as partition, concurrent.futures.ThreadPoolExecutor() as pool:
        moved = pool.submit(cluster.run, *command, "move", "stream", str(partition), "--shard", str(OTHER_SHARD))
        cluster.run(*command, "move", "load", "1", "--shard", str(to))
        moved.result()
    require(shards(TOPIC)[1] == to, "the partition is in its new shard")
    cluster.run(*command, "spread")
    require(len(set(shards("/v1/topics/stream"))) == 6, "the partition of Kafka's clients has moved again")
    require(len(set(shards(TOPIC))) == 6 and set(shards("/v1/topics/old")) != {0}, "the topics are spread")
    require("load" not in cluster.run(*command, "moves"), "no move is left")


def restart_all_nodes_in_turn(cluster: Rig, meanwhile: Callable[[Node], None] = lambda _: None) -> None:
    for node in cluster.nodes:
        node.is_up = False
        require(node.end(signal.SIGTERM) == 0, f"{node.name} ends with 0")
        meanwhile(node)
        node.start()
        cluster.settle()


def restart_all_nodes_behind_relays(cluster: Rig) -> None:
    with RELAYS.without_latency():
        restart_all_nodes_in_turn(cluster, lambda node: RELAYS.put_around(cluster, node))


def partition_at(node: Node) -> int:
    return next(int(stats["index"]) for stats in node.call("GET", TOPIC)["partition_stats"] if stats["owner_node"] == node.name)


def status_of_produce(node: Node, partition: int) -> int:
    """Returns 0 if there is no answer."""
    with contextlib.suppress(TimeoutError), contextlib.closing(node.connect()) as connection:
        connection.request("POST", f"{TOPIC}/produce?partition={partition}", "probe")
        return connection.getresponse().status
    return 0


def cut_a_node_off_from_etcd(cluster: Rig) -> None:
    node = follower(cluster)
    partition, node.is_up = partition_at(node), False
    with RELAYS.cut(node, "etcd"):
        wait_until("the others serve all shards", cluster.is_served)
        wait_until("it passes messages on to the next owner", lambda: status_of_produce(node, partition) == 202)


def why_not_ready(node: Node) -> str:
    try:
        node.call("GET", "/readyz")
    except Failure as refusal:
        return str(refusal)
    return ""


def cut_a_node_off_from_the_bucket(cluster: Rig) -> None:
    node = follower(cluster)
    partition, node.is_up = partition_at(node), False
    with RELAYS.cut(node, "bucket"):
        wait_until("the others serve all shards", cluster.is_served)
        require("other nodes reach the bucket" in why_not_ready(node), "it is not ready, and says why")
        wait_until("it passes messages on to the next owner", lambda: status_of_produce(node, partition) == 202)


def cut_the_leader_off_from_the_others(cluster: Rig) -> None:
    node = cluster.owner_of(0)
    node.is_up = False
    with RELAYS.cut(node, "nodes"):
        wait_until("the others serve all shards", cluster.is_served)
        require("it is cut off from node" in why_not_ready(node), "it is not ready, and says why")


# No client may notice these.
UNNOTICED = [
    drain_a_node_and_let_it_back,
    place_a_shard,
    move_a_partition_and_spread_the_topics,
    restart_all_nodes_in_turn,
    freeze_etcd,
    stop_and_wipe_etcd,
]
DEATHS = [
    kill_an_owner,
    kill_a_coordinator_and_lose_its_disk,
    kill_the_leader,
    kill_the_leader_with_that_of_etcd,
]
CUTS = [
    pause_an_owner,
    pause_the_leader,
    pause_a_node_in_a_hand_over,
    delete_and_create_a_topic_while_its_node_is_away,
    freeze_the_bucket,
    kill_the_leader,
    # These relays slow everything down, so these come last.
    restart_all_nodes_behind_relays,
    cut_a_node_off_from_etcd,
    cut_a_node_off_from_the_bucket,
    cut_the_leader_off_from_the_others,
]


def try_one(cluster: Rig, load: Load, disturb: Callable[[Rig], None]) -> None:
    begun, load.failures, load.repeats, load.slowest = time.monotonic(), [], 0, 0
    disturb(cluster)
    records = KAFKA.load.send_round()
    with contextlib.nullcontext() if disturb in UNNOTICED else RELAYS.without_latency():
        cluster.settle()
    accepted = len(load.accepted)
    wait_until("messages are accepted again", lambda: len(load.accepted) > accepted + 10)
    name, took = disturb.__name__.replace("_", " "), time.monotonic() - begun
    counts = f"{len(load.failures)} failed requests, the slowest {load.slowest:.1f} s, {load.repeats} repeats"
    print(f"{name}: {took:.0f} s, {counts}, and {KAFKA.load.wait_for(records):.0f} s more for Kafka's clients", flush=True)
    require(disturb not in UNNOTICED or not (load.failures or load.repeats), f"no client has noticed it: {load.failures[:5]}")


def certificates(cluster: Rig, name: str) -> dict[str, str]:
    """Returns the settings for a new certificate that is its own authority."""
    cert, key = cluster.root / f"{name}.pem", cluster.root / f"{name}.key"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run([*command, "-out", cert, "-keyout", key], check=True, capture_output=True)
    return {f"NARAD_CLUSTER_TLS_{part}_FILE": str(file) for part, file in {"CERT": cert, "KEY": key, "CA": cert}.items()}


def grow(cluster: Rig, tls: dict[str, str]) -> None:
    """Starts the nodes on the bucket of a single broker, and tries strangers on them."""
    single = cluster.broker("single", "--bucket", BUCKET)
    single.start()
    single.wait_until_ready()
    single.call("POST", "/v1/topics", {"name": "old"})
    single.call("POST", "/v1/topics/old/produce", "from before")
    for node in cluster.nodes:
        node.start()
    wait_until("a node waits for the single broker", lambda: any("is active" in node.log.read_text() for node in cluster.nodes))
    single.call("POST", "/v1/topics/old/produce", "while they wait")
    require(single.end(signal.SIGTERM) == 0, "the single broker ends with 0")
    cluster.settle()
    old = set[str]()

    def has_both() -> bool:
        answer = cluster.nodes[2].call("GET", "/v1/topics/old/consume?max=5&wait=1s")
        old.update(message["payload"] for message in (answer["messages"] if answer else []))
        return old == {"from before", "while they wait"}

    wait_until("its messages are there", has_both)
    refuses(single, "--take-over")
    strangers = {
        "secret": ({**tls, "NARAD_CLUSTER_SECRET": "that of another cluster"}, "another NARAD_CLUSTER_SECRET"),
        "name": ({**tls, "NARAD_CLUSTER_NAME": "other"}, "is no member of this cluster"),
        "certificate": ({**certificates(cluster, "other"), "NARAD_CLUSTER_TLS_CA_FILE": tls["NARAD_CLUSTER_TLS_CA_FILE"]}, "let this node in"),
    }
    for name, (env, reason) in strangers.items():
        stranger = cluster.node(f"with-another-{name}")
        stranger.env |= env
        refuses(stranger, reason)


def trace(cluster: Rig, exports: dict[str, bytes]) -> None:
    """Sends a traced message to each partition through one node. The owners must export their spans with the same trace."""
    trace_id = bytes(range(1, 17))
    cluster.nodes[0].call("POST", "/v1/topics", {"name": "traced", "spread": True})
    for partition in range(3):
        path = f"/v1/topics/traced/produce?partition={partition}"
        cluster.nodes[0].call("POST", path, "m", {"traceparent": f"00-{trace_id.hex()}-0123456789abcdef-01"})
    for node in cluster.nodes[1:]:
        wait_until(f"{node.name} exports the trace", lambda: all(part in exports[node.name] for part in (trace_id, b"narad.caller")))  # noqa: B023


def collect_traces(cluster: Rig) -> dict[str, bytes]:
    """Starts a collector. Returns what each node sends to it."""
    exports = {node.name: b"" for node in cluster.nodes}

    class Collector(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            exports[self.path.split("/")[1]] += self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for node in cluster.nodes:
        node.env["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{server.server_port}/{node.name}"
        node.env |= {"OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf", "OTEL_METRICS_EXPORTER": "none"}
        node.env |= {"OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0", "OTEL_BSP_SCHEDULE_DELAY": "200"}
    return exports


def require_all_messages(broker: Node, load: Load) -> None:
    broker.start()
    broker.wait_until_ready()
    unread = set(load.accepted)

    def read() -> bool:
        answer = broker.call("GET", f"{TOPIC}/consume?group=all-{broker.name}&start=earliest&max=100")
        for message in answer["messages"] if answer else []:
            require(load.contents.get((message["partition"], message["offset"]), message["payload"]) == message["payload"], "it is the same")
            unread.discard(message["payload"])
        if answer:
            handles = [message["receipt_handle"] for message in answer["messages"]]
            broker.call("POST", f"{TOPIC}/ack?group=all-{broker.name}", {"receipt_handles": handles})
        return not unread

    wait_until(f"the broker {broker.name} has all messages", read, 90 + len(unread) / 200)
    KAFKA.load.require_stored(broker)
    require(broker.end(signal.SIGTERM) == 0, f"{broker.name} ends with 0")


def shrink(cluster: Rig, load: Load) -> None:
    """Serves all messages with one broker: from a backup, from a download, and from the bucket."""
    cluster.run("--server", cluster.nodes[1].url, "backup", "s3://test/backup")
    for node in cluster.nodes:
        node.send(signal.SIGTERM)
    require(all(node.child and node.child.wait() == 0 for node in cluster.nodes), "all nodes end with 0")
    require(cluster.run("log", "verify", BUCKET).count("topics/load/p") == 6, "all partitions in the bucket are checked")
    restored, downloaded = cluster.broker("restored"), cluster.broker("downloaded")
    cluster.run("restore", "s3://test/backup", "--data-dir", str(restored.dir / "data"))
    cluster.run("bucket", "download", BUCKET, str(downloaded.dir / "data"))
    for broker in (restored, downloaded, cluster.broker("alone", "--bucket", BUCKET, "--take-over")):
        require_all_messages(broker, load)


def start_loads(cluster: Rig) -> Load:
    KAFKA.start(cluster)
    load = Load(cluster, pause=0.05)
    time.sleep(WARM_UP)
    KAFKA.load.wait_for(KAFKA.load.send_round())
    return load


def grow_and_start_loads(cluster: Rig, tls: dict[str, str]) -> Load:
    exports = collect_traces(cluster)
    grow(cluster, tls)
    trace(cluster, exports)
    load = start_loads(cluster)
    # The load may write nothing while one download looks.
    refusals = (cluster.refusal("bucket", "download", BUCKET, str(cluster.root / f"early{number}")) for number in range(3))
    require(any("are changing" in refusal for refusal in refusals), "a download waits for a stop")
    return load


def main() -> None:
    part = sys.argv[2]
    disturbances = {"deaths": UNNOTICED + DEATHS, "cuts": CUTS}[part]
    with rig(sys.argv[1], etcd_servers=3 if part == "deaths" else 1) as cluster:
        tls = certificates(cluster, "nodes")
        KAFKA.listen(cluster)
        for node in cluster.nodes:
            node.env |= tls
            RELAYS.put_before_the_store(node)
        if part == "deaths":
            load = grow_and_start_loads(cluster, tls)
        else:
            with RELAYS.without_latency():
                cluster.start_nodes()
            load = start_loads(cluster)
        for disturb in disturbances:
            try_one(cluster, load, disturb)
        print(KAFKA.load.finish())
        print(load.finish())
        print(f"takeovers after kill -9: {statistics.median(TAKEOVERS):.1f} s in the median, {max(TAKEOVERS):.1f} s at worst")
        shrink(cluster, load)
        # The other checks are the loads, the shrinking, and the growth.
        print(f"{part}: {len(disturbances) + 2 + (part == 'deaths')} passed, 0 failed")


main()
