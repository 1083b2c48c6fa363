"""Puts TCP relays between the processes of a rig, so that the store is far away, or one node is cut off.

Needs Linux. All relays listen on loopback.
"""

import contextlib
import functools
import os
import pathlib
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator

from rig import Node, Rig, free_port

# A node listens here for other nodes. They call it at 127.0.0.1, where its relay has the same port.
HIDDEN = "127.0.0.2"
# Says whether the bytes of one connection are held back now.
IsHeld = Callable[[], bool]
# Returns how many seconds a request is delayed now.
Latency = Callable[[], float]
# The first line of a request. A client sends the next request on a connection only after the answer, so a read begins with it.
REQUEST = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) /\S* HTTP/1\.1\r\n")


def spawn(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def pump(source: socket.socket, sink: socket.socket, is_held: IsHeld, latency: Latency = lambda: 0) -> None:
    """Passes bytes on until `source` ends, and each HTTP request after its latency. Like a broken network, a cut closes nothing."""
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            if latency() and REQUEST.match(data):
                time.sleep(latency())
            while is_held():
                time.sleep(0.05)
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def relay(port: int, target: tuple[str, int], watch: Callable[[int], IsHeld], latency: Latency = lambda: 0) -> None:
    """Passes the connections to `port` on to `target`. `watch` gets the port of each caller."""
    listener = socket.create_server(("127.0.0.1", port), backlog=512)

    def connect(caller: socket.socket, is_held: IsHeld) -> None:
        with contextlib.suppress(OSError), caller, socket.create_connection(target) as callee:
            back = threading.Thread(target=pump, args=(callee, caller, is_held), daemon=True)
            back.start()
            pump(caller, callee, is_held, latency)
            back.join()

    def accept() -> None:
        while True:
            with contextlib.suppress(OSError):
                caller, (_, its_port) = listener.accept()
                spawn(functools.partial(connect, caller, watch(its_port)))

    spawn(accept)


def has_connection(node: Node, ports: tuple[int, int]) -> bool | None:
    """Returns true if `node` has opened the connection between these ports, and `None` if the kernel does not list it now."""
    rows = (line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:])
    names = {f"socket:[{row[9]}]" for row in rows if tuple(int(end.split(":")[1], 16) for end in row[1:3]) == ports}
    files = set[str]()
    for file in pathlib.Path(f"/proc/{node.child and node.child.pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            files.add(os.readlink(file))
    return bool(names & files) if names else None


class Relays:
    """The relays of all nodes of a rig."""

    def __init__(self, latency: float) -> None:
        """Each request to the store takes `latency` seconds longer."""
        self.latency = latency
        # The node that is cut off, and from what: "etcd", "bucket" or "nodes".
        self.now_cut: tuple[Node, str] | None = None

    def put_before_the_store(self, node: Node) -> None:
        """Sends the requests of a stopped node to the store through a relay, from its next start on."""
        node.env["AWS_ENDPOINT_URL"] = self.way_to(node.env["AWS_ENDPOINT_URL"], node, "bucket", lambda: self.latency)

    def put_around(self, rig: Rig, node: Node) -> None:
        """Sends the connections of a stopped node to etcd and from other nodes through relays, from its next start on."""
        node.command[node.command.index("--etcd") + 1] = ",".join(self.way_to(url, node, "etcd") for url in rig.etcd_urls)
        port = int(node.env["NARAD_CLUSTER_ADDR"].rpartition(":")[2])
        node.env["NARAD_CLUSTER_ADDR"] = f"{HIDDEN}:{port}"
        relay(port, (HIDDEN, port), lambda caller: self.watch_call(node, (caller, port)))

    def way_to(self, url: str, node: Node, what: str, latency: Latency = lambda: 0) -> str:
        port = free_port()
        relay(port, ("127.0.0.1", int(url.rpartition(":")[2])), lambda _: lambda: self.now_cut == (node, what), latency)
        return f"http://127.0.0.1:{port}"

    def watch_call(self, callee: Node, ports: tuple[int, int]) -> IsHeld:
        """All nodes call a node at the same address, so only the kernel can tell who the caller is."""
        is_caller = dict[Node, bool | None]()

        def is_held() -> bool:
            node, what = self.now_cut or (callee, "")
            if what == "nodes" and node is not callee and is_caller.get(node) is None:
                is_caller[node] = has_connection(node, ports)
            return what == "nodes" and (node is callee or is_caller[node] is not False)

        return is_held

    @contextlib.contextmanager
    def without_latency(self) -> Iterator[None]:
        before, self.latency = self.latency, 0
        try:
            yield
        finally:
            self.latency = before

    @contextlib.contextmanager
    def cut(self, node: Node, what: str) -> Iterator[None]:
        self.now_cut = node, what
        try:
            yield
        finally:
            self.now_cut = None
