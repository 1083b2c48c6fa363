"""Nothing grows with time: watches a single broker and a cluster, each once idle and once under a steady load with retention.

Under load, Kafka's producers and groups come and go. A partition remembers 10,000 producers, which is far below the slack of memory.
"""

import collections
import json
import time
from typing import Any

import gauges
import trend
from brokers import Key
from callers import boto_client
from crew import Crew, start_crews, wait_for_jobs
from deployment import Deployment
from proxies import Route
from rig import KEYS, Rig, wait_until
from verdicts import Verdicts, say, side_by_side
from visitors import GROUP_EXPIRY_MS, Visitors

# In seconds. A shorter run would be all warm-up.
SHORTEST = 60
# How much the floor of a series may rise from one quarter of the run to the next. Memory and disk are in KiB.
SLACK = {"memory": 4096, "descriptors": 10, "threads": 10, "disk": 1024, "objects": 10, "connections": 10, "streams": 10}
SLACK |= {"series": 20, "groups": 5}
# Retention comes once a minute and a checkpoint every 45 s, so a short run sees only the rising side of their saw-teeth.
SLACK_UNDER_LOAD = SLACK | {"memory": 8192, "disk": 4096, "objects": 200}
# Each of four queues gets a job every three seconds. Without retention, that is 10 MB in each quarter of an hour.
JOB_BYTES = 8192
PAUSE_SECONDS = 3
# Without expiry, a quarter of two minutes would add ten groups, and about 30 series.
VISIT_SECONDS = 3


class Watch:
    """A deployment, its load, and the samples of each process and series."""

    def __init__(self, rig: Rig, *, is_cluster: bool, is_busy: bool) -> None:
        name = f"{'busy' if is_busy else 'idle'}-{'cluster' if is_cluster else 'broker'}"
        env = {"NARAD_TOPIC_GROUP_EXPIRY_MS": str(GROUP_EXPIRY_MS)}
        self.deployment, self.is_busy = Deployment(rig, name, is_cluster=is_cluster, env=env), is_busy
        self.crews, self.visitors = list[Crew](), Visitors(self.deployment, VISIT_SECONDS)
        self.samples = collections.defaultdict[str, dict[str, list[float]]](dict)

    def start(self) -> None:
        """An idle deployment has the same queues, but its clients leave after their first jobs."""
        self.deployment.start()
        routes = [Route(node.name, node.port, node.sqs_port) for node in self.deployment.nodes]
        self.crews = start_crews(self.deployment, routes, job_bytes=JOB_BYTES, pause=PAUSE_SECONDS, lease_seconds=30)
        self.visitors.start()
        wait_for_jobs(self.crews, 1)
        if not self.is_busy:
            self.stop_load()

    def stop_load(self) -> None:
        self.visitors.stop()
        for crew in self.crews:
            crew.stop()

    def sample(self, s3: Any) -> None:
        deployment = self.deployment
        now = {node.name: gauges.of_node(node) for node in deployment.nodes}
        now[deployment.nodes[0].name]["groups"] = len(self.visitors.groups())
        for etcd, url in zip(deployment.etcd, deployment.etcd_urls, strict=True):
            now[f"{deployment.name}-etcd"] = gauges.of_process(etcd) | gauges.of_etcd(url)
        now[f"{deployment.name}-bucket"] = gauges.of_bucket(s3, deployment.name)
        for subject, values in now.items():
            for series, value in values.items():
                self.samples[subject].setdefault(series, []).append(value)

    def judge(self, verdicts: Verdicts) -> None:
        slack = SLACK_UNDER_LOAD if self.is_busy else SLACK
        for subject, all_series in self.samples.items():
            rises = [
                f"{series}: the floors of the last three quarters are {', '.join(f'{floor:.0f}' for floor in trend.floors(samples))}"
                for series, samples in all_series.items()
                if trend.rises_steadily(samples, slack[series])
            ]
            verdicts.add(f"nothing rises steadily at {subject}", rises)

    def finish(self, verdicts: Verdicts) -> None:
        if self.is_busy:
            with verdicts.check(f"the load of {self.deployment.name} runs to the end, and retention deletes its messages"):
                wait_for_jobs(self.crews, 1)
                # Retention takes the newest segment only if all of it is settled. Under load, each sweep so far may have missed that.
                for crew in self.crews:
                    crew.has_enough.set()
                wait_until("retention has deleted messages of each queue", self.has_deleted, 180)
        with verdicts.check(f"{self.deployment.name} forgets the groups of Kafka's clients that have left"):
            self.visitors.wait_until_forgotten()
        self.stop_load()
        self.deployment.end()

    def has_deleted(self) -> bool:
        topics = (self.deployment.nodes[0].call("GET", f"/v1/topics/{crew.queue}") for crew in self.crews)
        return all(any(partition.get("oldest_offset") for partition in topic["partition_stats"]) for topic in topics)


def table(watches: list[Watch]) -> str:
    """Returns the first and the last value of each series."""
    rows = [["", *(f"{series}, KiB" if series in ("memory", "disk") else series for series in SLACK)]]
    for watch in watches:
        for subject, samples in watch.samples.items():
            rows.append([subject, *(f"{samples[name][0]:.0f} > {samples[name][-1]:.0f}" if name in samples else "" for name in SLACK)])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def run(rig: Rig, verdicts: Verdicts, seconds: int) -> None:
    verdicts.add("the rule for a steady rise judges its examples right", trend.misjudged_examples())
    s3 = boto_client("s3", rig.env["AWS_ENDPOINT_URL"], Key(KEYS["accessKey"], KEYS["secretKey"]), tries=5)
    watches = [Watch(rig, is_cluster=is_cluster, is_busy=is_busy) for is_busy in (False, True) for is_cluster in (False, True)]
    side_by_side(Watch.start, watches)

    begun, count = time.monotonic(), max(32, seconds // 11)
    for number in range(count + 1):
        time.sleep(max(0, begun + seconds * number / count - time.monotonic()))
        for watch in watches:
            watch.sample(s3)
    # The rig keeps its directory if a check fails.
    (rig.root / "samples.json").write_text(json.dumps([watch.samples for watch in watches]))

    for watch in watches:
        watch.visitors.stop()
    say(", ".join(f"{watch.visitors.visits} visits of Kafka's clients at {watch.deployment.name}" for watch in watches if watch.is_busy))
    say(f"first and last values in {seconds} s:\n{table(watches)}")
    for watch in watches:
        watch.judge(verdicts)
    side_by_side(lambda watch: watch.finish(verdicts), watches)
