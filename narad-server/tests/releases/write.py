"""Lets a release write the data that `built/releases.rs` reads back: `python3 write.py PATH/TO/narad RELEASE`.

The result is RELEASE.tar.gz beside this file. Each folder in it is one way to leave data behind. FOLDER.json says what was sent,
and what the release answered. An archive is never written again: a new release gets one of its own.

With the further argument `quiet`, the result is RELEASE-quiet.tar.gz: a topic before and after a message that skips the produce log.
"""

import base64
import http.client
import http.server
import json
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path
from typing import Any

NARAD, RELEASE = Path(sys.argv[1]).resolve(), sys.argv[2]
# The first release has no groups, tokens, headers, backups or buckets.
IS_FIRST = RELEASE == "4db3d01"
SECRETS = {"NARAD_ADMIN_PASSWORD": "admin-password", "NARAD_AEAD_KEYS": "1:" + base64.b64encode(bytes(range(32))).decode()}
ADMIN = "Basic " + base64.b64encode(b"admin:admin-password").decode()


class Broker:
    """A running release, with what it was sent."""

    def __init__(self, data: Path, variables: dict[str, str]) -> None:
        self.data, self.variables = data, {**SECRETS, "NARAD_NODE_ID": "release", "NARAD_LOG_LEVEL": "warn", **variables}
        self.sent: dict[str, list[str]] = {}
        self.acked: dict[str, list[str]] = {}
        self.logins = [ADMIN]
        self.start()

    def start(self) -> None:
        """Starts the process, and waits until it is ready."""
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        self.process = subprocess.Popen([NARAD, "serve", "--addr", self.address, "--data-dir", self.data], env=self.variables)
        while subprocess.run(["curl", "-sf", "--noproxy", "*", f"{self.address}/readyz"], capture_output=True, check=False).returncode:
            assert self.process.poll() is None
            time.sleep(0.1)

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

    def fill(self) -> dict[str, Any]:
        """Uses each feature that stores something. Returns what a later release must find."""
        self.create("orders", partitions=4, visibility_timeout_ms=60000)
        self.create("unused-before-restart")
        self.create("deleted")
        self.send("orders", 8)
        self.send("deleted", 1)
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
        paths = ["/v1/users", "/v1/topics", "/v1/topics/checked/schema"]
        answers = {path: self.call("GET", path) for path in paths}
        if not IS_FIRST:
            replays = [f"/v1/topics/jobs/consume?partition={partition}&offset=0&max=10" for partition in range(3)]
            time.sleep(1)
            answers |= {path: self.call("GET", path) for path in replays}
        # Positions are synced within a second. The last messages can still be in the produce log.
        time.sleep(2.5)
        self.send("orders", 40)
        return {"sent": self.sent, "acked": self.acked, "logins": self.logins, "answers": answers, "variables": SECRETS}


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


def write(root: Path, way: str) -> None:
    """Fills the folder `way` and its manifest."""
    variables = {}
    if way == "bucket":
        store = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
        threading.Thread(target=store.serve_forever, daemon=True).start()
        variables = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any", "AWS_DISABLE_BULK_DELETE": "true"}
        variables |= {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{store.server_port}", "NARAD_BUCKET_URL": "s3://bucket/narad"}
    broker = Broker(root.parent / way, variables)
    try:
        expected = broker.fill()
        if way == "backup":
            backup = broker.call("POST", "/v1/backups", {"to": str(root / way)})
            while (state := broker.call("GET", f"/v1/backups/{backup['id']}")["state"]) != "done":
                assert state == "running"
                time.sleep(0.1)
    finally:
        broker.stop(crash=way != "clean")
    if way == "bucket":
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
            for way in ["clean", "crashed"] if IS_FIRST else ["clean", "crashed", "backup", "bucket"]:
                write(root, way)
        with tarfile.open(Path(__file__).with_name(f"{root.name}.tar.gz"), "x:gz") as archive:
            for entry in sorted(root.iterdir()):
                archive.add(entry, entry.name)


if __name__ == "__main__":
    main()
