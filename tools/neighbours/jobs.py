"""Each job is done once: behind proxies, while brokers get SIGHUP, restart in order, and cannot write their log.

Kafka's clients go through the same, behind a TCP proxy.
"""

import contextlib
import http.client
import re
import signal
import subprocess
from collections.abc import Callable

from brokers import PASSWORD
from crew import DEAD_LETTER_TOPICS, Crew, start_crews, wait_for_jobs
from deployment import Deployed, Deployment
from kafka_load import PROTOCOLS, Group, KafkaLoad
from proxies import SHUTDOWN_DELAY, Proxies
from rig import Failure, Rig, free_port, require, wait_until
from verdicts import Verdicts, say, side_by_side

# No lease ends by its time during a run. So a job that comes again, or dies, has lost its lease.
LEASE_SECONDS = 3600
# Enough for a stop on a machine that is busy with other work.
GRACE_SECONDS = 60


def readiness(node: Deployed) -> int:
    """Returns the status of `/readyz`, or 0 if the port is closed."""
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(node.connect()) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status
    return 0


def stop_in_order(node: Deployed) -> None:
    assert node.child
    node.send(signal.SIGTERM)
    wait_until(f"{node.name} is no longer ready", lambda: readiness(node) != 200, GRACE_SECONDS)
    status = readiness(node)
    with contextlib.suppress(subprocess.TimeoutExpired):
        node.child.wait(GRACE_SECONDS + 20)
    require(node.end() == 0, f"{node.name} ends with status 0 after SIGTERM")
    require(status == 503, f"/readyz of {node.name} fails before its port closes")


def overfill_log(node: Deployed) -> None:
    """Makes changes with audit lines of 100 KB, until the broker drops lines. It must answer each change."""
    node.call("POST", "/v1/users", {"username": "talkative", "password": PASSWORD})
    for change in range(50):
        patterns = [f"{change}-{number}-".ljust(200, "x") for number in range(500)]
        node.call("PUT", "/v1/users/talkative/grants", {"grants": [{"action": "consume", "patterns": patterns}]})
        if change % 4 == 0 and re.search(r'kind="lines_dropped".* [1-9]', node.call("GET", "/metrics")):
            return
    raise Failure(f"{node.name} counts no dropped line after 5 MB of log")


class Site:
    """A deployment with its proxies and its clients."""

    def __init__(self, rig: Rig, verdicts: Verdicts, env: dict[str, str], *, is_cluster: bool) -> None:
        self.name, self.verdicts = "cluster" if is_cluster else "broker", verdicts
        self.deployment = Deployment(rig, self.name, is_cluster=is_cluster, env=env)
        tcp = dict[int, int]()
        for node in self.deployment.nodes:
            port = free_port()
            tcp[port], node.env["NARAD_KAFKA_ADVERTISE"] = node.kafka_port, f"127.0.0.1:{port}"
        self.proxies = Proxies(rig, self.deployment, tcp)
        self.crews = list[Crew]()
        self.kafka: KafkaLoad | None = None

    def run(self) -> None:
        try:
            self.deployment.start()
            self.proxies.start()
            self.crews = start_crews(self.deployment, self.proxies.routes, job_bytes=100, pause=1.5, lease_seconds=LEASE_SECONDS)
            groups = [Group(protocol, protocol) for protocol in PROTOCOLS]
            self.kafka = KafkaLoad(self.deployment.nodes[0], self.deployment.kafka_settings(), groups, pause=1)
            self.disturb("proxies close connections", lambda: wait_for_jobs(self.crews, 3))
            self.disturb("SIGHUP comes", self.hang_up)
            self.disturb("it restarts in order", lambda: stop_in_order(self.deployment.nodes[0]))
            self.disturb("its log reader pauses, and it restarts", self.pause_log_reader)
            self.finish_kafka(self.kafka)
            self.finish()
        finally:
            for crew in self.crews:
                crew.stop()
            if self.kafka:
                self.kafka.stop()
            self.proxies.end()
            self.deployment.end()

    def disturb(self, what: str, disturbance: Callable[[], None]) -> None:
        """Each worker holds a lease from before the disturbance until after it, and does other jobs meanwhile."""
        for crew in self.crews:
            crew.holds = True
        wait_until(f"each worker of the {self.name} has a job", lambda: all(len(crew.held) == len(crew.routes) for crew in self.crews))
        faults = list[str]()
        try:
            disturbance()
        except Failure as failure:
            faults.append(str(failure))
        assert self.kafka
        records = self.kafka.send_round()
        for node in self.deployment.nodes:
            if not node.is_running():
                node.start()
        self.deployment.settle()
        self.proxies.settle()
        side_by_side(Crew.ack_held, self.crews)
        self.verdicts.add(f"{self.name}: leases hold while {what}", faults + self.take_faults())
        with self.verdicts.check(f"{self.name}: Kafka's clients go on after {what}"):
            self.kafka.wait_for(records)

    def take_faults(self) -> list[str]:
        faults = list[str]()
        for crew in self.crews:
            while crew.faults:
                faults.append(crew.faults.pop(0))
        return faults

    def hang_up(self) -> None:
        for node in self.deployment.nodes:
            node.send(signal.SIGHUP)

        def has_ended() -> bool:
            return not all(node.is_running() for node in self.deployment.nodes)

        wait_for_jobs(self.crews, 2, or_until=has_ended)
        require(not has_ended(), "each process outlives SIGHUP")

    def pause_log_reader(self) -> None:
        node = self.deployment.nodes[-1]
        with node.log_reader_paused():
            overfill_log(node)
            stop_in_order(node)

    def finish_kafka(self, kafka: KafkaLoad) -> None:
        with self.verdicts.check(f"{self.name}: Kafka's clients know only the proxy"):
            named = {f"{broker.host}:{broker.port}" for broker in kafka.producer.list_topics(timeout=60).brokers.values()}
            require(named == {f"127.0.0.1:{port}" for port in self.proxies.tcp}, f"Metadata names the ports of the proxy: {named}")
        with self.verdicts.check(f"{self.name}: no record of Kafka is lost, stored twice or out of order, and no commit is lost"):
            say(f"{self.name}: {kafka.finish()}")
            kafka.require_stored(self.deployment.nodes[0])

    def finish(self) -> None:
        for crew in self.crews:
            crew.has_enough.set()
        # What is missing after this time is named below.
        with contextlib.suppress(Failure):
            wait_until("all jobs are done", lambda: all(not c.producer.is_alive() and c.accepted <= c.acked for c in self.crews))
            wait_until("the queues are empty", lambda: not self.unsettled())
        jobs = sum(len(crew.accepted) for crew in self.crews)
        faults = [fault for crew in self.crews for fault in crew.not_done_once()] + self.take_faults() + self.unsettled()
        self.verdicts.add(f"{self.name}: each of {jobs} jobs is done exactly once", faults)

        dead = {topic: self.total(topic, "next_offset") for topic in DEAD_LETTER_TOPICS}
        self.verdicts.add(f"{self.name}: no job is a dead letter", [f"{topic} has {count}" for topic, count in dead.items() if count])

        retries = [retry for crew in self.crews for retry in crew.retries]
        say(f"{self.name}: clients have repeated {len(retries)} requests")
        if self.deployment.is_cluster:
            # nginx has no health check, so it also asks a node that is starting. And on a busy machine, a hand-over can take
            # longer than the 3 s that a request waits for its shard.
            errors = [error for route, error in retries if route in self.proxies.of_haproxy and not re.search(r"shard \d+ is away", error)]
            self.verdicts.add(f"{self.name}: HAProxy sends no request to a node that cannot answer it", errors)

    def total(self, topic: str, field: str) -> int:
        return sum(partition[field] for partition in self.deployment.nodes[0].call("GET", f"/v1/topics/{topic}")["partition_stats"])

    def unsettled(self) -> list[str]:
        return [f"{crew.queue} has a lag of {lag}" for crew in self.crews if (lag := self.total(crew.queue, "lag_messages"))]


def run(rig: Rig, verdicts: Verdicts) -> None:
    env = {"NARAD_HTTP_SHUTDOWN_GRACE": f"{GRACE_SECONDS}s", "NARAD_HTTP_SHUTDOWN_DELAY": SHUTDOWN_DELAY}
    sites = [Site(rig, verdicts, env, is_cluster=is_cluster) for is_cluster in (False, True)]
    side_by_side(lambda site: verdicts.guard(f"the {site.name} behind proxies", site.run), sites)
