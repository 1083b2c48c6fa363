"""Celery does tasks while its workers and the brokers are killed with -9: `celery_kills.py NARAD TASKS NODES`.

A task is never sent again once a broker has accepted it. So a message that a broker loses is a task that is not done.
`NARAD_SEED` repeats the plan of kills, but not their exact moments.
"""

import contextlib
import os
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence

import celery_app
from brokers import Broker, client_env, refuse_panics, sqs_call
from rig import Failure, Node, Process, Rig, free_port, rig, wait_until

# The producer stays at most this many tasks ahead of the workers, so that kills also hit sends.
LEAD = 200
# The run fails if no task is done for this many seconds.
PATIENCE = 120
# kombu 5.7.0 raises an AttributeError when a receive gets no answer, or a 5xx. The worker then ends. If the error is raised in a
# timer, the worker logs this line instead, and never receives again.
STUCK = b"Error in timer: AttributeError(\"'list' object has no attribute 'get'\")"


class Worker(Process):
    """A Celery worker with the processes of its pool."""

    # How many bytes the log had at the last start.
    log_start = 0

    def start(self) -> None:
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        super().start()

    def has_given_up(self) -> bool:
        with self.log.open("rb") as log:
            log.seek(self.log_start)
            return self.child is not None and (self.child.poll() is not None or STUCK in log.read())

    def end(self, number: signal.Signals = signal.SIGKILL) -> int | None:
        if not self.child:
            return None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, number)
        child, self.child = self.child, None
        return child.wait()


class Run:
    """One producer, the workers, and the file in which they record their tasks."""

    def __init__(self, root: pathlib.Path, ports: list[int], tasks: int) -> None:
        self.tasks, self.done_file = tasks, root / "done"
        self.done_file.touch()
        self.endpoints = [f"http://127.0.0.1:{port}" for port in ports]
        self.sent = self.failed_sends = self.restarts = 0
        self.last_error = ""
        self.done, self.repeats, self.read_to = set[int](), 0, 0
        self.workers = list[Worker]()
        # In a cluster each node has a worker.
        for index, pool in enumerate(["prefork", "threads", "prefork"][: max(2, len(ports))]):
            env = {**client_env(self.endpoints[index % len(ports)]), "POOL": pool, "DONE_FILE": str(self.done_file)}
            self.workers.append(Worker(root, f"worker{index}", [sys.executable, celery_app.__file__], env))

    def produce(self) -> None:
        """Sends each task until a broker accepts it, through the brokers in turn."""
        applications = [celery_app.application(endpoint) for endpoint in self.endpoints]
        while self.sent < self.tasks:
            if self.sent - len(self.done) >= LEAD:
                time.sleep(0.02)
                continue
            try:
                applications[(self.sent + self.failed_sends) % len(applications)].send_task("record", [self.sent], retry=False)
                self.sent += 1
            except Exception as error:  # noqa: BLE001 - kombu passes on errors of many kinds.
                self.failed_sends, self.last_error = self.failed_sends + 1, repr(error)
                time.sleep(0.1)

    def read_done(self) -> None:
        with self.done_file.open("rb") as file:
            file.seek(self.read_to)
            for line in file:
                if line.endswith(b"\n"):
                    self.read_to += len(line)
                    self.repeats += int(line) in self.done
                    self.done.add(int(line))

    def supervise(self) -> None:
        """Restarts each worker that has ended or logged `STUCK`. One that only waits is left alone: that could be our fault."""
        for worker in self.workers:
            if worker.has_given_up():
                self.restarts += 1
                worker.end()
                worker.start()

    def wait_for(self, count: int) -> None:
        """Waits until `count` tasks are done."""
        progress = time.monotonic()
        while (before := len(self.done)) < count:
            time.sleep(0.05)
            self.supervise()
            self.read_done()
            if len(self.done) > before:
                progress = time.monotonic()
            elif time.monotonic() - progress > PATIENCE:
                missing = sorted(set(range(self.sent)) - self.done)
                sends = f"{self.sent} are sent. The last error of a send: {self.last_error or 'none'}"
                raise Failure(f"no task was done for {PATIENCE} s. {sends}. {len(missing)} are not done, first {missing[:20]}")


def kill_broker(broker: Broker | Node, cluster: Rig | None, chance: random.Random) -> None:
    """Kills a broker and starts it again. In a cluster, half of the kills last until the other nodes have taken over."""
    pause, is_long = chance.uniform(0, 1), chance.random() < 0.5
    if isinstance(broker, Node):
        broker.is_up = False
    broker.end()
    time.sleep(pause)
    if cluster and is_long:
        wait_until("the others serve all shards", cluster.is_served)
    broker.start()
    broker.wait_until_ready()


def is_empty(port: int) -> bool:
    url = sqs_call(port, "GetQueueUrl", QueueName=celery_app.QUEUE)["QueueUrl"]
    attributes = sqs_call(port, "GetQueueAttributes", QueueUrl=url, AttributeNames=["All"])["Attributes"]
    return all(attributes[name] == "0" for name in ("ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"))


def work(root: pathlib.Path, brokers: Sequence[Broker | Node], ports: list[int], cluster: Rig | None) -> None:
    tasks, seed = int(sys.argv[2]), int(os.environ.get("NARAD_SEED") or random.randrange(1 << 32))
    print(f"sqs: celery: NARAD_SEED={seed}", flush=True)
    chance, run, begun = random.Random(seed), Run(root, ports, tasks), time.monotonic()
    # Each kill comes when a random number of tasks is done.
    each = max(3, tasks // 1000)
    plan = sorted((chance.randint(1, tasks), victim) for victim in ["broker", "worker"] * each)
    try:
        for worker in run.workers:
            worker.start()
        threading.Thread(target=run.produce, daemon=True).start()
        for count, victim in plan:
            run.wait_for(count)
            if victim == "broker":
                kill_broker(chance.choice(brokers), cluster, chance)
            else:
                worker = chance.choice(run.workers)
                worker.end()
                worker.start()
        run.wait_for(tasks)

        def is_drained() -> bool:
            run.supervise()
            return is_empty(ports[0])

        wait_until("the queue is empty", is_drained, PATIENCE)
    finally:
        for worker in run.workers:
            worker.end()
    for broker in brokers:
        refuse_panics(broker)
    run.read_done()
    print(
        f"sqs: celery: {len(run.done)} of {tasks} tasks done in {time.monotonic() - begun:.0f} s, with {each} kills of a broker and {each} "
        f"of a worker. Repeated tasks: {run.repeats}. Failed sends: {run.failed_sends}. "
        f"Workers that gave up: {run.restarts}"
    )


@contextlib.contextmanager
def single(narad: str) -> Iterator[Broker]:
    """Gives a broker. Like `rig`, it keeps the files if something has failed."""
    root = pathlib.Path(tempfile.mkdtemp(prefix="narad-sqs-"))
    broker = Broker(root, narad)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    broker.start()
    try:
        broker.wait_until_ready()
        yield broker
    except Failure as failure:
        sys.exit(f"{failure}\nThe logs are in {root}")
    finally:
        broker.end()
    shutil.rmtree(root)


def main() -> None:
    if sys.argv[3] == "1":
        with single(sys.argv[1]) as broker:
            work(broker.dir.parent, [broker], [broker.sqs_port], None)
        return
    with rig(sys.argv[1], etcd_servers=1) as cluster:
        ports = [free_port() for _ in cluster.nodes]
        for node, port in zip(cluster.nodes, ports, strict=True):
            node.env["NARAD_SQS_ADDR"] = f"127.0.0.1:{port}"
        cluster.start_nodes()
        work(cluster.root, cluster.nodes, ports, cluster)


if __name__ == "__main__":
    main()
