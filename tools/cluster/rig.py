"""Starts a cluster on this machine: etcd, SeaweedFS as its bucket, and nodes. All listen on loopback only."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

BUCKET = "s3://test/narad"
KEYS = {"accessKey": "test", "secretKey": "not-a-secret"}
# The programs that a cluster needs, and how to get them.
PROGRAMS = {
    "etcd": "apt-get install etcd-server, or brew install etcd",
    "weed": "micromamba install --channel conda-forge seaweedfs, or brew install seaweedfs",
}
PORTS = range(12_000, 22_000)
# A stopped server does not hold its port. So a UDP socket of that number keeps it from all programs that use `free_port`.
CLAIMS: list[socket.socket] = []


class Failure(Exception):
    """The cluster does not do what it should."""


def require(holds: object, what: str) -> None:
    if not holds:
        raise Failure(f"it is not true that {what}")


def exit_once(*_: object) -> None:
    """Handles SIGTERM. A second one must not cut the clean-up short, because the servers have sessions of their own."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(1)


def free_port() -> int:
    """Returns a port that is free, and free 10,000 above too: SeaweedFS needs both. The system gives neither to a client."""
    while True:
        port = secrets.choice(PORTS)
        with contextlib.suppress(OSError), socket.socket() as one, socket.socket() as other, socket.socket(type=socket.SOCK_DGRAM) as claim:
            claim.bind(("127.0.0.1", port))
            one.bind(("127.0.0.1", port))
            other.bind(("127.0.0.1", port + 10_000))
            CLAIMS.append(claim.dup())
            return port


def wait_until(what: str, holds: Callable[[], object], seconds: float = 90) -> float:
    """Returns how many seconds it took."""
    begun = time.monotonic()
    while time.monotonic() - begun < seconds:
        with contextlib.suppress(OSError, http.client.HTTPException, Failure):
            if holds():
                return time.monotonic() - begun
        time.sleep(0.05)
    raise Failure(f"after {seconds} s it is not true that {what}")


class Process:
    """A program that can be killed, paused and started again. Its output goes to `NAME.log`."""

    def __init__(self, root: pathlib.Path, name: str, command: list[str], env: dict[str, str]) -> None:
        self.name, self.command, self.env = name, command, {"PATH": os.environ["PATH"], **env}
        self.dir, self.log = root / name, root / f"{name}.log"
        self.child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.dir.mkdir(exist_ok=True)
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(self.command, cwd=self.dir, env=self.env, stdout=log, stderr=log, start_new_session=True)

    def send(self, number: signal.Signals) -> None:
        if self.child:
            self.child.send_signal(number)

    def end(self, number: signal.Signals = signal.SIGKILL) -> int | None:
        """Returns its exit status."""
        self.send(number)
        return self.child.wait() if self.child else None


class Node(Process):
    """A broker, and requests to it."""

    def __init__(self, root: pathlib.Path, name: str, command: list[str], env: dict[str, str]) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        env = {**env, "NARAD_NODE_ID": name, "NARAD_CLUSTER_ADDR": f"127.0.0.1:{free_port()}"}
        super().__init__(root, name, [*command, "--dev", "--port", str(self.port), "--data-dir", "data"], env)
        # False from the moment at which it is stopped or paused until it is ready again.
        self.is_up = False

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)

    def call(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        with contextlib.closing(self.connect()) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers or {})
            answer = connection.getresponse()
            text = answer.read()
        if answer.status >= 300:
            raise Failure(f"{self.name}: {method} {path}: {answer.status} {text.decode()}")
        return json.loads(text) if text.startswith(b"{") else text.decode()

    def wait_until_ready(self) -> None:
        wait_until(f"{self.name} is ready", lambda: self.call("GET", "/readyz"))
        self.is_up = True


def refuses(broker: Node, reason: str) -> None:
    broker.start()
    wait_until(f"{broker.name} ends", lambda: broker.child and broker.child.poll() is not None)
    require(broker.end() == 1 and reason in broker.log.read_text(), f"{broker.name} is refused because of {reason}")


def etcd_cluster(root: pathlib.Path, name: str, size: int) -> tuple[list[Process], list[str]]:
    """Returns the servers of one etcd, and their URLs for clients. They are not started."""
    clients, peers = ([f"http://127.0.0.1:{free_port()}" for _ in range(size)] for _ in range(2))
    members = ",".join(f"{name}{index}={url}" for index, url in enumerate(peers))
    servers = list[Process]()
    for index, (client, peer) in enumerate(zip(clients, peers, strict=True)):
        command = ["etcd", f"--name={name}{index}", "--data-dir=data", f"--initial-cluster={members}"]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        servers.append(Process(root, f"{name}{index}", command, {}))
    return servers, clients


def spins(store: Process) -> bool:
    """Returns true if SeaweedFS has lost a race at its start, which happens often on a busy machine.

    One of its parts has then connected to its master again before the first connection was removed. The removal closes the channel of
    the second connection, and the master sends empty messages in a loop for ever. That takes a core, and slows each request down.
    """
    changes = re.findall(r"([+-]) client (\S+)", store.log.read_text(errors="replace"))
    return any("++" in "".join(sign for sign, name in changes if name == client) for _, client in changes)


class Rig:
    """The processes of one cluster."""

    def __init__(self, root: pathlib.Path, narad: str, etcd_servers: int) -> None:
        self.root, self.narad, self.all = root, narad, list[Process]()
        self.store, endpoint = self.seaweed_fs()
        self.env = {
            "AWS_ACCESS_KEY_ID": KEYS["accessKey"],
            "AWS_SECRET_ACCESS_KEY": KEYS["secretKey"],
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": endpoint,
            "NARAD_CLUSTER_SECRET": secrets.token_hex(16),
            "NARAD_ACCESS_KEY_SECRET": secrets.token_hex(16),
        }
        self.etcd, self.etcd_urls = etcd_cluster(root, "etcd", etcd_servers)
        self.all += [self.store, *self.etcd]
        self.nodes = [self.node(name) for name in "abc"]

    def seaweed_fs(self) -> tuple[Process, str]:
        user = {"name": "test", "credentials": [KEYS], "actions": ["Admin", "Read", "Write", "List"]}
        (self.root / "s3.json").write_text(json.dumps({"identities": [user]}))
        ports = {part: free_port() for part in ("master", "volume", "filer", "s3")}
        command = ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=../s3.json"]
        command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=10MiB"]
        command += ["-s3.port.iceberg=0", *(f"-{part}.port={port}" for part, port in ports.items())]
        return Process(self.root, "store", command, {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}), f"http://127.0.0.1:{ports['s3']}"

    def broker(self, name: str, *flags: str) -> Node:
        """Returns a single broker. It is not started."""
        broker = Node(self.root, name, [self.narad, "serve", *flags], self.env)
        self.all.append(broker)
        return broker

    def node(self, name: str) -> Node:
        """Returns a node. It is not started."""
        node = self.broker(name, "--bucket", BUCKET, "--etcd", ",".join(self.etcd_urls))
        node.command += ["--advertise", node.url]
        return node

    def run(self, *arguments: str) -> str:
        """Runs a command of `narad`, and returns its output."""
        done = subprocess.run([self.narad, *arguments], env=self.env, capture_output=True, text=True, check=False)
        if done.returncode:
            raise Failure(f"narad {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    def refusal(self, *arguments: str) -> str:
        """Runs a command of `narad`, and returns its errors."""
        return subprocess.run([self.narad, *arguments], env=self.env, capture_output=True, text=True, check=False).stderr

    def start_services(self) -> None:
        for process in [self.store, *self.etcd]:
            process.start()
        for _ in range(10):
            wait_until("the store answers", lambda: spins(self.store) or self.run("bucket", "check", "s3://test/check"), 180)
            if not spins(self.store):
                return
            self.store.end()
            shutil.rmtree(self.store.dir)
            self.store.log.unlink()
            self.store.start()
        wait_until("the store answers", lambda: self.run("bucket", "check", "s3://test/check"), 180)

    def start_nodes(self) -> None:
        for node in self.nodes:
            node.start()
        self.settle()

    def up(self) -> list[Node]:
        return [node for node in self.nodes if node.is_up]

    def owners(self) -> list[str]:
        return [shard.get("owner_node", "-") for shard in self.up()[0].call("GET", "/v1/cluster/shards")["shards"]]

    def owner_of(self, shard: int) -> Node:
        owner = self.owners()[shard]
        return next(node for node in self.nodes if node.name == owner)

    def is_served(self) -> bool:
        """Returns true if the nodes that are up serve all shards."""
        names = {node.name for node in self.up()}
        return set(self.owners()) <= names and not any(node.call("GET", "/readyz").get("degraded") for node in self.up())

    def settle(self, is_even: bool = True) -> None:
        """Waits until all nodes are up, and each serves its share. Under a heavy load, the shares need not be even."""
        for node in self.nodes:
            node.wait_until_ready()
        shares = sorted(node.name for node in self.nodes for _ in range(2))
        if is_even:
            wait_until("each node serves two shards", lambda: sorted(self.owners()) == shares and self.is_served())
        else:
            wait_until("each node serves a shard", lambda: set(self.owners()) == set(shares) and self.is_served())


@contextlib.contextmanager
def rig(narad: str, etcd_servers: int) -> Iterator[Rig]:
    """Gives a rig whose store and etcd run. In the end it kills all processes, and removes their files unless something failed."""
    for program, how in PROGRAMS.items():
        if not shutil.which(program):
            sys.exit(f"there is no program `{program}`. Install it with: {how}")
    if not os.access(narad, os.X_OK):
        sys.exit(f"there is no program {narad}. Build it with: cargo build --release")
    root = pathlib.Path(tempfile.mkdtemp(prefix="narad-cluster-"))
    cluster, has_failed = Rig(root, os.path.abspath(narad), etcd_servers), False
    signal.signal(signal.SIGTERM, exit_once)
    try:
        cluster.start_services()
        yield cluster
    except Failure as failure:
        has_failed = True
        sys.exit(f"{failure}\nThe logs are in {root}")
    finally:
        for process in cluster.all:
            process.end()
        if not has_failed:
            shutil.rmtree(root)
