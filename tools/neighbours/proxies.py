"""Puts HAProxy and nginx in front of a deployment: each with its defaults, and with a connection for each request."""

import csv
import dataclasses
import os
import signal
import socket
import urllib.request
from collections.abc import Sequence
from typing import Protocol

from rig import Process, Rig, free_port, wait_until

# With its defaults, HAProxy needs three checks in 6 s to take a node out.
SHUTDOWN_DELAY = "9s"
# The section `defaults` is that of Debian's file, without the log.
HAPROXY = """
global
    maxconn 500
defaults
    mode http
    timeout connect 5000
    timeout client 50000
    timeout server 50000
listen stats
    bind 127.0.0.1:{stats_port}
    stats enable
    stats uri /
"""
# As in docs/operate/proxy.md.
TCP = """
listen port{port}
    mode tcp
    bind 127.0.0.1:{port}
    timeout client 11m
    timeout server 11m
    server one 127.0.0.1:{target}
"""
NGINX = """
daemon off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    # As docs/use/sqs.md says: signatures cover the host and its port.
    proxy_set_header Host $http_host;
{servers}
}}
"""


@dataclasses.dataclass(frozen=True)
class Route:
    """A way to a deployment: a proxy, or a node itself."""

    name: str
    port: int
    sqs_port: int
    # A client closes its connection after so many requests.
    requests_per_connection: int = 3


class Server(Protocol):
    name: str
    port: int
    sqs_port: int


class Backend(Protocol):
    """What the proxies stand in front of, such as a `Deployment`."""

    name: str
    is_cluster: bool

    @property
    def nodes(self) -> Sequence[Server]: ...


class Nginx(Process):
    def end(self, number: signal.Signals = signal.SIGKILL) -> int | None:
        """Ends its worker too."""
        if self.child and self.child.poll() is None:
            os.killpg(self.child.pid, number)
        return super().end(number)


class Proxies:
    """One HAProxy and one nginx. Each route has a port for `/v1` and one for SQS."""

    def __init__(self, rig: Rig, deployment: Backend, tcp: dict[int, int] | None = None) -> None:
        """HAProxy also passes TCP connections on, from each key of `tcp` to the port that is its value."""
        self.deployment, self.stats_port, self.tcp = deployment, free_port(), tcp or {}
        self.of_haproxy, self.of_nginx = (
            [Route(name, free_port(), free_port()), Route(f"{name} with a connection for each request", free_port(), free_port(), 1)]
            for name in ("HAProxy", "nginx")
        )
        self.routes = self.of_haproxy + self.of_nginx
        haproxy = Process(rig.root, f"{deployment.name}-haproxy", ["haproxy", "-db", "-f", "config"], {})
        nginx = Nginx(rig.root, f"{deployment.name}-nginx", ["nginx", "-p", ".", "-e", "stderr", "-c", "config"], {})
        self.configs = {haproxy: self.haproxy_config(), nginx: self.nginx_config()}
        rig.all += self.configs

    def targets(self, route: Route) -> dict[int, list[int]]:
        """Returns the two ports of a route, each with the ports of the nodes behind it."""
        nodes = self.deployment.nodes
        return {route.port: [node.port for node in nodes], route.sqs_port: [node.sqs_port for node in nodes]}

    def haproxy_config(self) -> str:
        """Only the nodes of a cluster have a health check. Without one, requests go on to reach a single broker while it stops."""
        lines = [HAPROXY.format(stats_port=self.stats_port)]
        for route in self.of_haproxy:
            for port, targets in self.targets(route).items():
                lines += [f"listen port{port}", f"    bind 127.0.0.1:{port}", "    option httpchk GET /readyz"]
                if route.requests_per_connection == 1:
                    lines += ["    option http-server-close"]
                for node, target in zip(self.deployment.nodes, targets, strict=True):
                    check = f" check port {node.port}" if self.deployment.is_cluster else ""
                    lines += [f"    server {node.name} 127.0.0.1:{target}{check}"]
        lines += [TCP.format(port=port, target=target) for port, target in self.tcp.items()]
        return "\n".join(lines) + "\n"

    def nginx_config(self) -> str:
        """Towards the broker, nginx always has a connection for each request. The second route adds that towards clients."""
        lines = list[str]()
        for route in self.of_nginx:
            closes = "keepalive_timeout 0; " if route.requests_per_connection == 1 else ""
            for port, targets in self.targets(route).items():
                servers = " ".join(f"server 127.0.0.1:{target};" for target in targets)
                lines += [f"    upstream port{port} {{ {servers} }}"]
                lines += [f"    server {{ listen 127.0.0.1:{port}; {closes}location / {{ proxy_pass http://port{port}; }} }}"]
        return NGINX.format(servers="\n".join(lines))

    def start(self) -> None:
        for process, config in self.configs.items():
            process.dir.mkdir()
            (process.dir / "config").write_text(config)
            process.start()
        self.settle()

    def settle(self) -> None:
        """Waits until the proxies listen and HAProxy uses all nodes, as an operator does before the next restart."""
        wait_until(f"the proxies of {self.deployment.name} are ready", self.are_ready)

    def are_ready(self) -> bool:
        socket.create_connection(("127.0.0.1", self.of_nginx[0].port)).close()
        with urllib.request.urlopen(f"http://127.0.0.1:{self.stats_port}/;csv", timeout=30) as answer:
            rows = csv.DictReader(answer.read().decode().splitlines())
        return all(row["status"] in ("UP", "no check") for row in rows if row["svname"] not in ("FRONTEND", "BACKEND"))

    def end(self) -> None:
        for process in self.configs:
            process.end()
