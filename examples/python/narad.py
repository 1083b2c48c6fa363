"""A client for Narad. It needs only Python's standard library: copy it, and add what you need."""

import base64
import json
import os
from urllib import error, parse, request

ADDRESS = os.environ.get("NARAD_ADDR", "127.0.0.1:7942").removeprefix("http://")
LOGIN = f"{os.environ.get('NARAD_USER', '')}:{os.environ.get('NARAD_PASS', '')}"


def ask(method, path, body=None, headers=None, **query):
    """Sends a request and returns the answer's JSON, or None if it has no body."""
    query = parse.urlencode({name: value for name, value in query.items() if value is not None})
    headers = {"Authorization": f"Basic {base64.b64encode(LOGIN.encode()).decode()}", **(headers or {})}
    sent = request.Request(f"http://{ADDRESS}/v1/{path}?{query}", body, headers, method=method)
    try:
        with request.urlopen(sent) as answer:
            return json.loads(answer.read() or "null")
    except error.HTTPError as refusal:
        if refusal.headers.get_content_type() == "application/json":  # A proxy's 502 is not JSON.
            refusal.msg = json.load(refusal)["error"]
        raise


class Topic:
    """A topic, for one consumer group. Creates the topic if there is none."""

    def __init__(self, name, group=None, start=None, **settings):
        self.path, self.group, self.start = f"topics/{name}", group, start
        try:
            ask("POST", "topics", json.dumps({"name": name, **settings}).encode())
        except error.HTTPError as refusal:
            if refusal.code != 409 or not settings.items() <= ask("GET", self.path).items():
                raise  # There is a topic of this name, with other settings.

    def send(self, message, headers=None, **query):
        """Returns once the message is on disk. The query can have a key, deliver_after and so on."""
        named = {f"Narad-Header-{name}": value for name, value in (headers or {}).items()}
        ask("POST", f"{self.path}/produce", json.dumps(message).encode(), named, **query)

    def receive(self, idle=None, **query):
        """Yields messages: for ever, or until none has come for `idle` seconds, which can be up to 10."""
        query.update(wait=f"{idle or 10}s", group=self.group, start=self.start)
        while (message := ask("GET", f"{self.path}/consume", **query)) or idle is None:
            if message:
                yield message

    def ack(self, message, **how):
        """The message is done. With `extend=1` it is not, and its lease is renewed. Error 410: the lease has expired."""
        ask("POST", f"{self.path}/ack", receipt_handle=message["receipt_handle"], group=self.group, **how)

    def retry(self, message, after="0s"):
        """Gives the message back, to be delivered again after a pause."""
        self.ack(message, extend=0, retry_after=after)

    def reject(self, message, reason):
        """Moves the message to the dead-letter topic."""
        self.ack(message, reject="true", reason=reason)
