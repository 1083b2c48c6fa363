"""Tokens, passwords and TLS, against a broker that demands them and a client certificate."""

import dataclasses
import os
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from brokers import PASSWORD, certificate
from forms import running
from helpers import Connect, fill, run_program, until
from rig import Process, free_port

import narad


@dataclasses.dataclass
class Secured:
    url: str
    # The arguments of a client that passes the handshake.
    tls: dict[str, pathlib.Path]
    token: str


@pytest.fixture(scope="module")
def secured(program: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    root, address = tmp_path_factory.mktemp("secured"), f"127.0.0.1:{free_port()}"
    cert, key = certificate(root)
    # An authority cannot be a client, so the client gets a certificate from it.
    issue = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=client"]
    issue += ["-CA", str(cert), "-CAkey", str(key), "-addext", "basicConstraints=CA:FALSE", "-keyout", "-"]
    client_cert = root / "client.pem"
    client_cert.write_bytes(subprocess.run(issue, capture_output=True, check=True).stdout)
    env = {"NARAD_HTTP_TLS_CERT_FILE": str(cert), "NARAD_HTTP_TLS_KEY_FILE": str(key), "NARAD_HTTP_TLS_CLIENT_CA_FILE": str(cert)}
    broker = Process(root, "broker", [program, "serve", "--addr", address, "--data-dir", "data"], {**env, "NARAD_ADMIN_PASSWORD": PASSWORD})
    broker.start()
    try:
        with narad.Client(f"https://{address}", user="admin", password=PASSWORD, ca_file=cert, client_cert=client_cert) as client:
            client.topics()
        command = [program, "--server", f"https://{address}", "--ca-file", str(cert), "--client-cert", str(client_cert), "--user", "admin"]
        env = {"NARAD_PASS": PASSWORD, "HOME": str(root), "PATH": os.environ["PATH"]}
        token = subprocess.run([*command, "user", "token", "add", "admin"], env=env, capture_output=True, text=True, check=True).stdout
        yield Secured(f"https://{address}", {"ca_file": cert, "client_cert": client_cert}, token)
    finally:
        broker.end()


def test_tls_works_with_gevent_and_after_a_fork(secured: Secured) -> None:
    program = """
from gevent import monkey
monkey.patch_all()
import os, sys, narad
client = narad.Client(sys.argv[1], token=sys.argv[2], ca_file=sys.argv[3], client_cert=sys.argv[4])
client.create_topic("forked", partitions=1)
producer = client.producer("forked")
if not os.fork():
    producer.send(1)
    sys.exit()
os.waitpid(-1, 0)
print(producer.send(2).result().offset)
"""
    assert run_program(program, secured.url, secured.token, *map(str, secured.tls.values())) == ("1\n", "")


def test_a_token_works_over_tls(connect: Connect, secured: Secured, name: str) -> None:
    client, seen = connect(secured.url, token=secured.token, **secured.tls), list[narad.Message]()
    client.create_topic(name, partitions=1)
    fill(client, name, [1])

    with running(client.worker(name, seen.append)):
        until(lambda: seen)

    assert seen[0].json() == 1


def test_a_password_works_over_tls(connect: Connect, secured: Secured, name: str) -> None:
    client = connect(secured.url, user="admin", password=PASSWORD, **secured.tls)

    assert client.create_topic(name, partitions=1)["owner"] == "admin"


def test_a_wrong_token_ends_a_worker_and_fails_a_message(connect: Connect, secured: Secured) -> None:
    client = connect(secured.url, token="wrong", **secured.tls)

    with pytest.raises(narad.Refused, match="token.*401"):
        client.worker("any", print).run(signals=False)
    with pytest.raises(narad.Refused, match="token.*401"):
        fill(client, "any", [1])


def test_an_unknown_certificate_ends_a_worker(connect: Connect, secured: Secured) -> None:
    with pytest.raises(narad.NaradError, match="certificate verify failed"):
        connect(secured.url, token=secured.token).worker("any", print).run(signals=False)


def test_a_missing_client_certificate_is_named(connect: Connect, secured: Secured) -> None:
    client = connect(secured.url, token=secured.token, ca_file=secured.tls["ca_file"])

    with pytest.raises(narad.NaradError, match="demands another client_cert.*certificate required"):
        client.topics()


@pytest.mark.parametrize(
    ("url", "options", "cause"),
    [
        ("127.0.0.1:1", {}, "http://HOST:PORT"),
        ("http://ada:secret@127.0.0.1:1", {}, "no credentials"),
        ("http://127.0.0.1:1", {"timeout": 600}, "timeout"),
        ("http://127.0.0.1:1", {"user": "ada"}, "user and password"),
        ("http://127.0.0.1:1", {"token": "a\nb"}, "one line"),
        ("http://127.0.0.1:1", {"ca_file": "ca.pem"}, "https://"),
        ("https://127.0.0.1:1", {"ca_file": "missing.pem"}, "ca_file missing.pem"),
    ],
)
def test_wrong_arguments_are_named(connect: Connect, url: str, options: dict[str, object], cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        connect(url, **options)
