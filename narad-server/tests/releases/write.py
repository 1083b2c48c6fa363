"""Lets a release write the data that `built/releases.rs` reads back: `python3 write.py PATH/TO/narad RELEASE`.

The result is RELEASE.tar.gz beside this file. Each folder in it is one way to leave data behind. FOLDER.json says what was sent,
and what the release answered. An archive is never written again: a new release gets one of its own.
This needs Python 3.14, `curl`, Debian's `libfaketime`, and `etcd` for the folder `cluster`.

With the further argument `quiet`, the result is RELEASE-quiet.tar.gz: a topic before and after a message that skips the produce log.
"""

import base64
import contextlib
import http.client
import http.server
import json
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kafka_batch
import kafka_transactions
import kafka_wire

NARAD, RELEASE = Path(sys.argv[1]).resolve(), sys.argv[2]
# The first release has no groups, tokens, headers, backups or buckets.
IS_FIRST = RELEASE == "4db3d01"
# The first two have no SQS and no clusters.
HAS_SQS = HAS_CLUSTERS = RELEASE not in ["4db3d01", "c0c0e65"]
# The first three have no Kafka, compaction or trim.
HAS_KAFKA = HAS_COMPACTION = RELEASE not in ["4db3d01", "c0c0e65", "6e924cd7"]
# The first four have a produce log in place of the journal, and no transactions or SCRAM. They forget a producer's compression.
HAS_JOURNAL = HAS_TRANSACTIONS = HAS_COMPRESSION = RELEASE not in ["4db3d01", "c0c0e65", "6e924cd7", "388f939d"]
# Only the last produce log parks messages.
HAS_PARKING = RELEASE == "388f939d"
SECRETS = {
    "NARAD_ADMIN_PASSWORD": "admin-password",
    "NARAD_AEAD_KEYS": "1:" + base64.b64encode(bytes(range(32))).decode(),
    "NARAD_ACCESS_KEY_SECRET": "the secret of access keys",
}
ADMIN = "Basic " + base64.b64encode(b"admin:admin-password").decode()


def free_address() -> str:
    """Returns an address on loopback that nothing listens on."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


def wait_for(process: subprocess.Popen[bytes], url: str) -> None:
    """Waits until the process answers at `url` with success."""
    while subprocess.run(["curl", "-sf", "--noproxy", "*", url], capture_output=True, check=False).returncode:
        assert process.poll() is None
        time.sleep(0.1)


class Broker:
    """A running release, with what it was sent."""

    def __init__(self, data: Path, variables: dict[str, str]) -> None:
        self.data, self.variables = data, {**SECRETS, "NARAD_NODE_ID": "release", "NARAD_LOG_LEVEL": "warn", **variables}
        self.sent: dict[str, list[str]] = {}
        self.acked: dict[str, list[str]] = {}
        self.logins = [ADMIN]
        self.access_key: list[str] = []
        self.other_nodes: list[Broker] = []
        self.compressed: dict[str, str] = {}
        self.ledgers: list[dict[str, Any]] = []
        self.earlier_positions: dict[Path, bytes] = {}
        self.start()

    def start(self, **for_this_run: str) -> None:
        """Starts the process, and waits until it is ready."""
        self.address, self.sqs_address = free_address(), free_address()
        if HAS_KAFKA:
            self.variables["NARAD_KAFKA_ADDR"] = free_address()
        if HAS_SQS:
            self.variables["NARAD_SQS_ADDR"] = self.sqs_address
        if "NARAD_CLUSTER_ETCD" in self.variables:
            self.variables |= {"NARAD_CLUSTER_ADDR": free_address(), "NARAD_CLUSTER_ADVERTISE": f"http://{self.address}"}
        command: list[str | Path] = [NARAD, "serve", "--addr", self.address, "--data-dir", self.data]
        self.process = subprocess.Popen(command, env=self.variables | for_this_run)
        wait_for(self.process, f"{self.address}/readyz")

    def stop(self, crash: bool = False) -> None:
        """Ends the process with SIGTERM, or with SIGKILL."""
        self.process.send_signal(9 if crash else 15)
        self.process.wait()

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Returns the answer to a request that must succeed."""
        connection = http.client.HTTPConnection(self.address)
        connection.request(method, path, None if body is None else json.dumps(body), {"Authorization": ADMIN})
        answer = connection.getresponse()
        text = answer.read()
        assert answer.status < 300, (path, text)
        return json.loads(text or "null")

    def kafka_addresses(self) -> list[str]:
        """Returns where the nodes listen for Kafka's clients."""
        return [node.variables["NARAD_KAFKA_ADDR"] for node in [self, *self.other_nodes]]

    def create(self, name: str, **settings: Any) -> None:
        """Creates a topic. Unless `settings` say otherwise, it keeps its messages for ever."""
        self.call("POST", "/v1/topics", {"name": name, "retention_ms": 0, **settings})
        self.sent[name] = []

    def send(self, topic: str, count: int, **more: Any) -> None:
        """Sends messages, each with its payload as its key."""
        payloads = [f"{topic}-{len(self.sent[topic]) + number}" for number in range(count)]
        messages = [{"key": payload, "payload": payload, **more} for payload in payloads]
        self.call("POST", f"/v1/topics/{topic}/produce/batch", {"messages": messages})
        self.sent[topic] += payloads

    def ack(self, topic: str, query: str = "") -> None:
        """Consumes and acks one message."""
        message = self.call("GET", f"/v1/topics/{topic}/consume?wait=5s&{query}")
        self.call("POST", f"/v1/topics/{topic}/ack?receipt_handle={message['receipt_handle']}&{query}")
        self.acked.setdefault(f"{topic}/consume?{query}", []).append(message["payload"])

    def sqs(self, action: str, queue: str, **fields: Any) -> Any:
        """Returns the answer to a signed request of SQS that must succeed."""
        fields |= {"QueueName": queue} if action == "CreateQueue" else {"QueueUrl": f"http://localhost/000000000000/{queue}"}
        command = ["curl", "-s", "--fail-with-body", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:sqs", "--user", ":".join(self.access_key)]
        command += ["-H", f"X-Amz-Target: AmazonSQS.{action}", "-H", "Content-Type: application/x-amz-json-1.0"]
        done = subprocess.run([*command, "-d", json.dumps(fields), f"http://{self.sqs_address}/"], capture_output=True, check=False)
        assert not done.returncode, (action, done.stdout)
        return json.loads(done.stdout)

    def fill_queues(self) -> dict[str, Any]:
        """Uses each feature of SQS that stores something. Returns the attributes, tags and messages of each queue."""
        grants = [{"action": action, "patterns": ["*"]} for action in ["create", "produce", "consume"]]
        self.call("POST", "/v1/users", {"username": "worker", "password": "worker-password", "grants": grants})
        key = self.call("POST", "/v1/users/worker/keys", {"description": "for the queues"})
        self.access_key = [key["access_key_id"], key["secret_access_key"]]
        redrive = json.dumps({"deadLetterTargetArn": "arn:aws:sqs:us-east-1:000000000000:failed", "maxReceiveCount": 3})
        queues = {
            "empty": {"MessageRetentionPeriod": "600", "DelaySeconds": "5"},
            "failed": {"RedriveAllowPolicy": json.dumps({"redrivePermission": "allowAll"})},
            "tasks": {"RedrivePolicy": redrive, "VisibilityTimeout": "120", "MaximumMessageSize": "2048"},
            "steps.fifo": {"FifoQueue": "true", "ContentBasedDeduplication": "true", "DeduplicationScope": "messageGroup"},
        }
        for queue, attributes in queues.items():
            self.sqs("CreateQueue", queue, Attributes=attributes, tags={"team": "shop", "queue": queue})
            # A queue keeps a message for at most 14 days, and the archive gets older.
            if queue != "empty":
                self.call("PATCH", f"/v1/topics/{queue}", {"retention": "forever"})
        self.sqs("SendMessage", "tasks", MessageBody="dies")
        for _ in range(3):
            self.sqs("ReceiveMessage", "tasks", VisibilityTimeout=0, WaitTimeSeconds=5)
        typed = {"count": {"DataType": "Number.int", "StringValue": "7"}, "bytes": {"DataType": "Binary", "BinaryValue": "AP8="}}
        for number in range(4):
            self.sqs("SendMessage", "tasks", MessageBody=f"task-{number}", MessageAttributes=typed)
            self.sqs("SendMessage", "steps.fifo", MessageBody=f"step-{number}", MessageGroupId="ab"[number % 2])
        for queue in ["tasks", "steps.fifo"]:
            self.sqs("DeleteMessage", queue, ReceiptHandle=self.sqs("ReceiveMessage", queue)["Messages"][0]["ReceiptHandle"])
        time.sleep(1)
        return {queue: self.look_at(queue) for queue in queues}

    def look_at(self, queue: str) -> dict[str, Any]:
        """Returns what a queue has. Its messages are as the next receive must return them."""
        everything = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"], "MaxNumberOfMessages": 10}
        messages = self.sqs("ReceiveMessage", queue, VisibilityTimeout=0, **everything).get("Messages", [])
        for message in messages:
            attributes = message["Attributes"]
            del message["ReceiptHandle"], attributes["ApproximateFirstReceiveTimestamp"]
            attributes["ApproximateReceiveCount"] = str(int(attributes["ApproximateReceiveCount"]) + 1)
        return {"Messages": messages, **self.sqs("GetQueueAttributes", queue, AttributeNames=["All"]), **self.sqs("ListQueueTags", queue)}

    @contextlib.contextmanager
    def clock_ahead(self) -> Iterator[None]:
        """Runs the broker 70 years ahead. The archive gets older, and producers, transactions and their ids must not expire."""
        self.stop()
        faketime = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        self.start(LD_PRELOAD=str(faketime), FAKETIME="+70y", FAKETIME_DONT_FAKE_MONOTONIC="1")
        yield
        self.stop()
        self.start()

    def fill_records(self) -> dict[str, Any]:
        """Sends two batches of an idempotent producer of Kafka. Returns the last one, and the position of a group."""
        self.create("records", partitions=1)
        self.sent["records"] = [f"records-{number}" for number in range(5)]
        with self.clock_ahead():
            kafka = kafka_wire.Client(self.kafka_addresses())
            producer = kafka.new_producer()
            last = kafka_batch.batch(producer, 2, self.sent["records"][2:])
            for batch in [kafka_batch.batch(producer, 0, self.sent["records"][:2]), last]:
                kafka.produce("records", 0, batch)
        kafka_wire.Client(self.kafka_addresses()).commit("billing", "records", 3, "a note")
        return {"last_batch": base64.b64encode(last).decode(), "its_offset": 2, "group": "billing", "committed": 3, "note": "a note"}

    def fill_transactions(self) -> None:
        """Leaves transactions in two topics. The open ones wait for their producer, or for a new one."""
        grants = [{"action": action, "patterns": ["debits", "credits", "transfers", "records"]} for action in ["produce", "consume"]]
        self.call("POST", "/v1/users", {"username": kafka_transactions.USER, "password": kafka_transactions.PASSWORD, "grants": grants})
        # They are not in `sent`, because what they deliver depends on how the open transactions end.
        for topic, partitions in {"debits": 1, "credits": 1, "transfers": 2}.items():
            self.call("POST", "/v1/topics", {"name": topic, "retention_ms": 0, "partitions": partitions})
        with self.clock_ahead():
            ledger = kafka_transactions.Ledger(self.kafka_addresses(), [("debits", 0), ("credits", 0)])
            ledger.fill("ahead", ["resumed", "replaced"])
        self.ledgers.append(ledger.manifest(is_ahead=True))

    def send_compressed(self) -> None:
        """Sends a batch of more than 8 KiB to the topic of each of Kafka's codecs."""
        kafka = kafka_wire.Client(self.kafka_addresses())
        for codec in ["gzip", "snappy", "lz4", "zstd"]:
            topic = f"sent-as-{codec}"
            if topic not in self.compressed:
                self.create(topic, partitions=1)
                self.compressed[topic] = codec
            values = [f"{topic}-{len(self.sent[topic]) + number}".ljust(200, ".") for number in range(30)]
            kafka.produce(topic, 0, kafka_batch.batch(kafka_batch.Producer(), -1, values, codec))
            self.sent[topic] += values

    def fill_journal(self) -> None:
        """Sends what a crash then leaves only in the journal. `built/releases/journal.rs` checks that it does."""
        self.create("recent", partitions=1)
        self.send("recent", 6)
        self.call("PUT", "/v1/topics/recent/groups/billing", {"start": "earliest"})
        for query in ["", "group=billing"]:
            self.ack("recent", query)
        self.send("aead", 3)
        self.send_compressed()
        # The open transaction has the real time, so its timeout is over when a test runs.
        ledger = kafka_transactions.Ledger(self.kafka_addresses(), [("transfers", 0), ("transfers", 1)])
        ledger.fill("recent", ["timed_out"])
        self.ledgers.append(ledger.manifest(is_ahead=False))

    def ack_again(self) -> None:
        """Acks more messages of `recent`, and keeps the files of its consumers from before."""
        self.earlier_positions = {file: file.read_bytes() for file in self.data.glob("topics/recent/p00000/consumer.*")}
        for query in ["", "", "group=billing"]:
            self.ack("recent", query)

    def lose_power(self) -> None:
        """Undoes the unsynced writes of `ack_again` in the files of the killed broker. Only the journal has these acks then."""
        last_positions = max(self.data.glob("journal/*.log")).read_bytes().rpartition(b"consumer positions")[2]
        assert re.search(rb"(?s)recent..NAAH", last_positions), "the files are synced every 30 s, and just were: run this again"
        for file, content in self.earlier_positions.items():
            file.write_bytes(content)

    def trim_and_compact(self) -> list[str]:
        """Trims one topic, and compacts another. Returns the replays that show the result."""
        self.create("trimmed", partitions=1)
        self.send("trimmed", 5)
        self.call("POST", "/v1/topics/trimmed/trim", {"partition": 0, "before": 2})
        del self.sent["trimmed"][:2]
        self.call("POST", "/v1/topics", {"name": "prices", "compaction": {"name": "latest", "tombstone_life": "36500d"}})
        for price in range(3):
            for key in ["apple", "pear", "plum", "fig", "lime", "date"]:
                self.call("POST", f"/v1/topics/prices/produce?key={key}", price)
        self.call("POST", "/v1/topics/prices/produce?key=plum&tombstone=true")
        assert self.call("POST", "/v1/topics/prices/compact")["removed_messages"] == 13
        return [f"/v1/topics/prices/consume?partition={partition}&offset=0&max=100" for partition in range(3)]

    def park(self) -> None:
        """Sends messages to a partition that cannot be opened, until `unblock`."""
        self.create("stuck", partitions=1)
        self.send("stuck", 1)
        self.stop()
        partition = self.data / "topics/stuck/p00000"
        partition.symlink_to(partition.rename(self.data.with_suffix(".stuck")))
        self.start()
        self.send("stuck", 3)
        while not any(segment.stat().st_size for segment in self.data.glob("ingress/produce/parked/*.log")):
            time.sleep(0.1)

    def unblock(self) -> None:
        """Gives the stopped broker its partition back."""
        partition = self.data / "topics/stuck/p00000"
        partition.unlink()
        self.data.with_suffix(".stuck").rename(partition)

    def move_partition(self) -> None:
        """Moves a partition with messages and acks to the shard of another one."""
        shard = self.call("GET", "/v1/topics/orders")["partition_stats"][1]["shard"]
        self.call("POST", "/v1/cluster/moves", {"topic": "orders", "partition": 0, "shard": shard})
        while self.call("GET", "/v1/cluster/moves")["moves"]:
            time.sleep(0.1)

    def fill(self, parks: bool) -> dict[str, Any]:
        """Uses each feature that stores something. Returns what a later release must find."""
        if parks:
            self.park()
        self.create("orders", partitions=4, visibility_timeout_ms=60000)
        self.create("unused-before-restart")
        self.create("deleted")
        self.send("orders", 8)
        self.send("deleted", 1)
        if HAS_COMPRESSION:
            self.send_compressed()
        self.stop()
        self.start()
        self.call("DELETE", "/v1/topics/deleted")
        del self.sent["deleted"]
        self.create("unused", retention_ms=3600000)
        for codec in ["zstd", "lz4", "zstd-dict", "aead"]:
            self.create(codec, codec=codec)
            self.send(codec, 3)
        self.call("PATCH", "/v1/topics/lz4", {"codec": "zstd"})
        self.create("checked", schema={"type": "string"})
        self.create("events")
        self.create("copies", parent="events")
        self.create("later", parent="events", fanout_delay_ms=60000)
        for topic in ["lz4", "checked", "events"]:
            self.send(topic, 3)
        self.sent["copies"] = self.sent["later"] = self.sent["events"]
        self.call("POST", "/v1/users", {"username": "shop", "password": "shop-password", "grants": [{"action": "consume", "patterns": ["orders"]}]})
        self.logins.append("Basic " + base64.b64encode(b"shop:shop-password").decode())
        self.ack("orders")
        self.ack("orders")
        if not IS_FIRST:
            self.logins.append("Bearer " + self.call("POST", "/v1/users/shop/tokens", {})["token"])
            self.call("PATCH", "/v1/users/shop/limits", {"max_topics": 5})
            self.call("PUT", "/v1/topics/orders/groups/billing", {"start": "earliest"})
            self.ack("orders", "group=billing")
            self.create("jobs", ordered=True, dead_letter="unused", max_deliveries=5, max_bytes=1 << 30)
            self.send("jobs", 2, headers={"language": "en"})
            self.send("jobs", 1, deliver_after_ms=60000)
        if "NARAD_CLUSTER_ETCD" in self.variables:
            self.move_partition()
        queues = self.fill_queues() if HAS_SQS else {}
        paths = ["/v1/users", "/v1/topics", "/v1/topics/checked/schema", *["/v1/users/worker/keys"] * HAS_SQS]
        if HAS_COMPACTION:
            paths += self.trim_and_compact()
        if HAS_JOURNAL:
            self.fill_journal()
        answers = {path: self.call("GET", path) for path in paths}
        if not IS_FIRST:
            replays = [f"/v1/topics/jobs/consume?partition={partition}&offset=0&max=10" for partition in range(3)]
            time.sleep(1)
            answers |= {path: self.call("GET", path) for path in replays}
        if HAS_JOURNAL:
            self.ack_again()
        # Positions are synced within a second. The last messages can still be in the produce log, or in the journal.
        time.sleep(2.5)
        self.send("orders", 40)
        expected: dict[str, Any] = {"sent": self.sent, "acked": self.acked, "logins": self.logins, "answers": answers, "variables": SECRETS}
        expected |= {"compressed": self.compressed, "ledgers": self.ledgers}
        return expected | ({"sqs": {"access_key": self.access_key, "queues": queues}} if HAS_SQS else {})


class Store(http.server.BaseHTTPRequestHandler):
    """The requests of S3 that a broker sends."""

    objects: dict[str, bytes] = {}  # noqa: RUF012
    lock = threading.Lock()

    def answer(self) -> tuple[int, bytes, dict[str, str]]:
        """Returns the status, the body and the headers."""
        url = urllib.parse.urlsplit(self.path)
        name, prefix = url.path.removeprefix("/bucket/"), urllib.parse.parse_qs(url.query).get("prefix")
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.lock:
            if self.command == "PUT":
                if "If-None-Match" in self.headers and name in self.objects:
                    return 412, b"", {}
                self.objects[name] = content
                return 200, b"", {"ETag": '""'}
            if self.command == "DELETE":
                self.objects.pop(name, None)
                return 204, b"", {}
            if prefix:
                entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                found = [entry.format(key, len(value)) for key, value in sorted(self.objects.items()) if key.startswith(prefix[0])]
                return 200, f"<List>{''.join(found)}</List>".encode(), {}
            if name not in self.objects:
                return 404, b"", {}
            if "Range" not in self.headers:
                return 200, self.objects[name], {}
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            return 206, self.objects[name][first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(self.objects[name])}"}

    def do_GET(self) -> None:
        """Answers a request of any method."""
        status, body, headers = self.answer()
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    do_HEAD = do_PUT = do_DELETE = do_GET


def start_store() -> dict[str, str]:
    """Starts an empty store. Returns the variables that give it to a broker."""
    Store.objects.clear()
    store = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
    threading.Thread(target=store.serve_forever, daemon=True).start()
    variables = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any", "AWS_DISABLE_BULK_DELETE": "true"}
    return variables | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{store.server_port}", "NARAD_BUCKET_URL": "s3://bucket/narad"}


@contextlib.contextmanager
def cluster(scratch: Path, bucket: dict[str, str]) -> Iterator[dict[str, str]]:
    """Runs etcd, and kills it in the end. Gives the variables with which a node joins."""
    client, peer = f"http://{free_address()}", f"http://{free_address()}"
    command = ["etcd", f"--data-dir={scratch}/etcd", f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
    command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    variables = bucket | {"NARAD_CLUSTER_ETCD": client, "NARAD_CLUSTER_SHARDS": "3", "NARAD_CLUSTER_SECRET": "the secret of the cluster"}
    with contextlib.ExitStack() as running:
        etcd = running.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        running.callback(etcd.kill)
        wait_for(etcd, f"{client}/health")
        yield variables


def write(root: Path, way: str) -> None:
    """Fills the folder `way` and its manifest."""
    variables = start_store() if way in ["bucket", "cluster"] else {}
    with contextlib.ExitStack() as running:
        if way == "cluster":
            variables = running.enter_context(cluster(root.parent, variables))
        broker = Broker(root.parent / way, variables)
        running.callback(broker.stop, crash=way != "clean")
        # While it is the only node, its clock counts for all partitions and coordinators.
        kafka = broker.fill_records() if HAS_KAFKA else None
        if HAS_TRANSACTIONS:
            broker.fill_transactions()
        if way == "cluster":
            broker.other_nodes.append(Broker(root.parent / "other", variables | {"NARAD_NODE_ID": "other"}))
            running.callback(broker.other_nodes[0].stop, crash=True)
        # A backup fails without a partition, and a bucket would bring it back.
        parks = HAS_PARKING and way in ["clean", "crashed"]
        expected = broker.fill(parks) | {"kafka": kafka}
        if way == "backup":
            backup = broker.call("POST", "/v1/backups", {"to": str(root / way)})
            while (state := broker.call("GET", f"/v1/backups/{backup['id']}")["state"]) != "done":
                assert state == "running"
                time.sleep(0.1)
    if parks:
        broker.unblock()
    if HAS_JOURNAL and way == "crashed":
        broker.lose_power()
    if way in ["bucket", "cluster"]:
        for name, content in Store.objects.items():
            (root / way / name).parent.mkdir(parents=True, exist_ok=True)
            (root / way / name).write_bytes(content)
    elif way != "backup":
        shutil.move(broker.data, root / way)
    (root / f"{way}.json").write_text(json.dumps(expected, indent=1))


def write_quiet(root: Path) -> None:
    """Keeps what a crash leaves of one run: before its only message, after it, and once the topic has a child."""
    broker = Broker(root.parent / "quiet", {})

    def keep(way: str) -> None:
        time.sleep(2.5)
        shutil.copytree(broker.data, root / way)
        expected = {"sent": broker.sent, "acked": {}, "logins": broker.logins, "answers": {}, "variables": SECRETS}
        (root / f"{way}.json").write_text(json.dumps(expected, indent=1))

    try:
        broker.create("quiet")
        keep("unused")
        # A consumer opens the partitions. A lone message then goes straight to its partition.
        broker.call("GET", "/v1/topics/quiet/consume")
        broker.send("quiet", 1)
        keep("used")
        broker.create("child", parent="quiet")
        keep("parent")
    finally:
        broker.stop(crash=True)


def main() -> None:
    """Writes the archive."""
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch, "-".join([RELEASE, *sys.argv[3:]]))
        root.mkdir()
        if sys.argv[3:] == ["quiet"]:
            write_quiet(root)
        else:
            for way in ["clean", "crashed"] if IS_FIRST else ["clean", "crashed", "backup", "bucket", *["cluster"] * HAS_CLUSTERS]:
                write(root, way)
        with tarfile.open(Path(__file__).with_name(f"{root.name}.tar.gz"), "x:gz") as archive:
            for entry in sorted(root.iterdir()):
                archive.add(entry, entry.name)


if __name__ == "__main__":
    main()
