"""Steps with servers of their own: a broker with TLS, and a cluster."""

import base64
import hashlib
import pathlib
import signal
import subprocess

from console_broker import Broker
from console_browser import Browser
from rig import rig


def make_certificate(root: pathlib.Path) -> str:
    """Makes the files for the step `tls`. Returns the flag with which Chromium trusts this key, and no other."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=narad"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-out", "cert.pem", "-keyout", "key.pem"]
    subprocess.run(command, cwd=root, check=True, capture_output=True)
    public = subprocess.check_output(["openssl", "pkey", "-in", "key.pem", "-pubout", "-outform", "DER"], cwd=root)
    return f"ignore-certificate-errors-spki-list={base64.b64encode(hashlib.sha256(public).digest()).decode()}"


def tls(page: Browser, plain: Broker) -> None:
    """Signs in, produces and browses over TLS."""
    root = plain.dir.parent
    broker = Broker(root, "tls", plain.narad, (root / "cert.pem", root / "key.pem"))

    with broker.running(), page.at(broker.url, expected="status of 401"):
        broker.topic("private", [])
        page.sign_in()
        page.go("topics/private/produce", "private")
        page.write({"Message": "for your eyes"})
        page.button("Produce")
        page.sees("The message is on disk.")
        page.button("Messages")
        page.until(lambda: page.texts(".preview") == ["for your eyes"], "the message is not shown")
        assert page.driver.current_url.startswith("https://")


def cluster(page: Browser, single: Broker) -> None:
    """The pages of nodes and health follow a drain, a stop, and the loss of etcd and of another node."""

    def owners() -> list[str]:
        return [page.row(f"Shard {shard}")[0] for shard in range(6)]

    with rig(single.narad, etcd_servers=1) as servers:
        servers.start_nodes()
        leader = servers.owner_of(0)
        lost, drained = (node for node in servers.nodes if node is not leader)
        # A node can answer 503 while a shard changes its owner, and without etcd.
        with page.at(leader.url, expected="status of 503"):
            page.go("nodes", "Nodes")
            page.shows(lambda: all(page.row(node.name)[:2] == [node.url, str(owners().count(node.name))] for node in servers.nodes), "the nodes are wrong")
            page.shows(lambda: owners() == servers.owners() and page.row(owners()[0])[-1] == "leader", "the shards or the leader are wrong")
            page.picture("nodes")
            leader.call("POST", f"/v1/cluster/members/{drained.name}/decommission")
            page.shows(lambda: page.row(drained.name)[1::3] == ["0", "draining"] and drained.name not in owners(), "the drain is not shown")
            drained.end(signal.SIGTERM)
            page.shows(lambda: not page.row(drained.name), "the stopped node is still listed")

            page.go("health", "Health")
            page.shows(lambda: "Everything works." in page.text() and f"Node {leader.name}, version" in page.text(), "the cluster is not healthy")
            servers.etcd[0].end()
            page.shows(lambda: "Check etcd" in page.text() and page.texts("#health") != ["Healthy"], "the loss of etcd is not shown")
            # Without etcd, the node stays a member.
            lost.end()
            page.shows(lambda: f"Node {lost.name}: the node does not answer" in page.text(), "the lost node is not shown")
            page.picture("cluster-health")
