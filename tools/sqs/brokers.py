"""Starts brokers that speak SQS on loopback, and makes the environment of their clients."""

import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "cluster"))

from rig import Failure, Process, free_port, wait_until

ACCOUNT = "000000000000"
PASSWORD = "a-password-for-tests"


@dataclasses.dataclass(frozen=True)
class Key:
    """An access key. A broker under `--dev` takes the default one, as any other."""

    access_key_id: str = "test"
    secret_access_key: str = "not-a-secret"


def client_env(endpoint: str | None, key: Key | None = None, ca_file: pathlib.Path | None = None) -> dict[str, str]:
    """Returns the whole environment of a client. No profile, proxy or credential of the machine reaches it.

    Without `endpoint`, the program must give each of its clients one.
    """
    key = key or Key()
    trust = {"AWS_CA_BUNDLE": str(ca_file), "NODE_EXTRA_CA_CERTS": str(ca_file)} if ca_file else {}
    return {
        "PATH": os.environ["PATH"],
        "LANG": "C.UTF-8",
        **({"AWS_ENDPOINT_URL": endpoint} if endpoint else {}),
        "AWS_ACCESS_KEY_ID": key.access_key_id,
        "AWS_SECRET_ACCESS_KEY": key.secret_access_key,
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "BOTO_CONFIG": os.devnull,
        **trust,
    }


def request(port: int, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Sends JSON without credentials, and returns the JSON of the answer, if it has any."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), headers or {})
        answer = connection.getresponse()
        text = answer.read()
    if answer.status >= 300:
        raise Failure(f"{method} {path} {headers}: {answer.status} {text.decode()}")
    return json.loads(text) if text.startswith(b"{") else None


def sqs_headers(action: str) -> dict[str, str]:
    """Returns the headers of the JSON protocol. The signature is wrong, but moto finds the service by it."""
    return {
        "Content-Type": "application/x-amz-json-1.0",
        "X-Amz-Target": f"AmazonSQS.{action}",
        "Authorization": "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/sqs/aws4_request, SignedHeaders=host, Signature=0",
    }


def sqs_call(port: int, action: str, **parameters: object) -> Any:
    """Calls an action at a server that checks no signature."""
    return request(port, "POST", "/", parameters, sqs_headers(action))


def certificate(root: pathlib.Path) -> tuple[pathlib.Path, pathlib.Path]:
    """Makes a self-signed certificate for 127.0.0.1. Returns its file and that of its key."""
    cert, key = root / "cert.pem", root / "key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    command += ["-subj", "/CN=narad", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(cert)]
    subprocess.run(command, capture_output=True, check=True)
    return cert, key


class Broker(Process):
    """A single broker. `port` is that of `/v1`, and `endpoint` the URL of SQS."""

    def __init__(self, root: pathlib.Path, narad: str, *, security: bool = False, tls: bool = False) -> None:
        self.narad, self.port, self.sqs_port = narad, free_port(), free_port()
        self.endpoint = f"{'https' if tls else 'http'}://127.0.0.1:{self.sqs_port}"
        self.ca_file: pathlib.Path | None = None
        env = {"NARAD_ADMIN_PASSWORD": PASSWORD, "NARAD_ACCESS_KEY_SECRET": "the secret of access keys"} if security else {}
        # For the queues that ask for encryption.
        env["NARAD_AEAD_KEYS"] = "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24="
        if tls:
            self.ca_file, key_file = certificate(root)
            env |= {"NARAD_SQS_TLS_CERT_FILE": str(self.ca_file), "NARAD_SQS_TLS_KEY_FILE": str(key_file)}
        command = [narad, "serve", *([] if security else ["--dev"]), "--addr", f"127.0.0.1:{self.port}"]
        super().__init__(root, "broker", [*command, "--sqs-addr", f"127.0.0.1:{self.sqs_port}", "--data-dir", "data"], env)

    def connect(self) -> http.client.HTTPConnection:
        """Returns a connection to SQS."""
        if self.ca_file:
            context = ssl.create_default_context(cafile=self.ca_file)
            return http.client.HTTPSConnection("127.0.0.1", self.sqs_port, timeout=30, context=context)
        return http.client.HTTPConnection("127.0.0.1", self.sqs_port, timeout=30)

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            if self.child and self.child.poll() is not None:
                raise RuntimeError(f"the broker has ended with status {self.child.returncode}:\n{self.log.read_text()[-2000:]}")
            request(self.port, "GET", "/readyz")
            with contextlib.closing(self.connect()) as connection:
                connection.connect()
            return True

        wait_until("the broker is ready", is_ready)

    def admin(self, *arguments: str) -> str:
        """Runs a command of `narad` as the admin, and returns its output."""
        env = {"NARAD_ADDR": f"127.0.0.1:{self.port}", "NARAD_USER": "admin", "NARAD_PASS": PASSWORD, "NARAD_NEW_PASSWORD": PASSWORD}
        env |= {"PATH": os.environ["PATH"], "HOME": str(self.dir)}
        done = subprocess.run([self.narad, *arguments], env=env, capture_output=True, text=True, check=False)
        if done.returncode:
            raise Failure(f"narad {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    def key(self, user: str) -> Key:
        """Makes an access key."""
        made = json.loads(self.admin("user", "key", "add", user, "--json"))
        return Key(made["access_key_id"], made["secret_access_key"])

    def user(self, name: str, *grants: str) -> Key:
        """Makes a user and an access key for it."""
        self.admin("user", "add", name, *(f"--grant={grant}" for grant in grants))
        return self.key(name)


@contextlib.contextmanager
def running(narad: str, *, security: bool = False, tls: bool = False) -> Iterator[Broker]:
    """Gives a broker that is ready. In the end it kills the broker and removes its files. A panic in its log is a failure."""
    with tempfile.TemporaryDirectory(prefix="narad-sqs-") as root:
        broker = Broker(pathlib.Path(root), narad, security=security, tls=tls)
        broker.start()
        try:
            broker.wait_until_ready()
            yield broker
        finally:
            broker.end()
        refuse_panics(broker)


def refuse_panics(broker: Process) -> None:
    _, panic, rest = broker.log.read_text(errors="replace").partition("panicked at")
    if panic:
        raise Failure(f"{broker.name} {panic}{rest[:2000]}")
