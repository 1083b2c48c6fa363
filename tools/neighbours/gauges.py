"""Reads what a process, an etcd and a part of the bucket hold now. Needs Linux."""

import contextlib
import http.client
import os
import pathlib
import re
from typing import Any

from rig import Failure, Node, Process

KIB = 1024


def of_process(process: Process) -> dict[str, float]:
    if not process.child or process.child.poll() is not None:
        raise Failure(f"{process.name} has ended")
    proc = pathlib.Path(f"/proc/{process.child.pid}")
    status = {name: int(value) for name, value in re.findall(r"^(\w+):\s+(\d+)", (proc / "status").read_text(), re.MULTILINE)}
    files = list[str]()
    for file in (proc / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.append(os.readlink(file))
    return {
        # Without the pages of the program itself, which are read when they are first used.
        "memory": status["RssAnon"] + status["VmSwap"],
        "descriptors": len(files),
        "threads": status["Threads"],
        "disk": size_of(process.dir) / KIB,
        "connections": sum(file.startswith("socket:") for file in files),
    }


def of_node(node: Node) -> dict[str, float]:
    """A histogram counts as one series. Each appears at its first use, and its buckets would make that a steep rise."""
    series = re.findall(r"(?m)^\w+(?<!_bucket)(?<!_sum)[{ ]", node.call("GET", "/metrics"))
    return of_process(node) | {"series": len(series)}


def size_of(directory: pathlib.Path) -> int:
    size = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                size += os.stat(os.path.join(folder, name)).st_size
    return size


def of_etcd(url: str) -> dict[str, float]:
    """The nodes are its only clients, so its streams are theirs too."""
    with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)) as connection:
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()

    def total(series: str) -> float:
        values = re.findall(rf"^{series}.* (\S+)$", metrics, re.MULTILINE)
        if not values:
            raise Failure(f"etcd has no metric {series}")
        return sum(map(float, values))

    return {
        "streams": total("grpc_server_started_total") - total("grpc_server_handled_total"),
        "objects": total("etcd_debugging_mvcc_keys_total"),
    }


def of_bucket(s3: Any, prefix: str) -> dict[str, float]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket="test", Prefix=f"{prefix}/")
    sizes = [entry["Size"] for page in pages for entry in page.get("Contents", [])]
    if not sizes:
        raise Failure(f"the bucket has no objects below {prefix}")
    return {"disk": sum(sizes) / KIB, "objects": len(sizes)}
