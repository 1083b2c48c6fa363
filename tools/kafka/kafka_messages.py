"""Sends single requests of Kafka's protocol. Their layouts come from the descriptions in Kafka's own jar, so none is ours.

A message is a dict with Kafka's names of fields, in snake case. A field that the version lacks is left out of the request.
"""

import io
import json
import pathlib
import re
import socket
import struct
import zipfile
from typing import Any

from kafka_broker import PATIENCE, require

Message = dict[str, Any]
NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
EMPTY = {"string": "", "bytes": b"", "records": b"", "uuid": bytes(16)}


def holds(versions: str, version: int) -> bool:
    """`versions` is `none`, `3`, `0-3` or `3+`."""
    first, _, last = versions.replace("+", "-999").partition("-")
    return versions != "none" and int(first) <= version <= int(last or first)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(source) << 7


def read_number(form: str, source: io.BytesIO) -> Any:
    return struct.unpack(f">{form}", source.read(struct.calcsize(f">{form}")))[0]


def name_of(field: Message) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", field["name"]).lower()


def descriptions(jars: str) -> dict[str, Message]:
    """Returns the description of each message by its name, such as `FetchRequest`. `jars` is a class path with a `*`."""
    with zipfile.ZipFile(next(pathlib.Path(jars).parent.glob("kafka-clients-*.jar"))) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/\w+(Request|Response)\.json", name)]
    return {one["name"]: one for one in (json.loads(re.sub(r"(?m)^\s*//.*", "", text), strict=False) for text in texts)}


class Layout:
    """One version of one message. It sends no tagged fields."""

    def __init__(self, description: Message, version: int) -> None:
        self.version = version
        self.is_flexible = holds(description["flexibleVersions"], version)
        self.common = {one["name"]: one["fields"] for one in description.get("commonStructs", [])}

    def fields(self, parent: Message) -> list[Message]:
        return list(parent.get("fields") or self.common[parent["type"].removeprefix("[]")])

    def may_be_null(self, field: Message) -> bool:
        return holds(field.get("nullableVersions", "none"), self.version)

    def default(self, field: Message) -> Any:
        given = str(field.get("default", "")).lower()
        if given == "null" and self.may_be_null(field):
            return None
        if field["type"] in NUMBERS:
            return given == "true" if field["type"] == "bool" else int(given or "0", 0)
        return EMPTY.get(field["type"], [])

    def write_struct(self, parent: Message, message: Message) -> bytes:
        fields = {name_of(field): field for field in self.fields(parent)}
        require(set(message) <= set(fields), f"{parent['name']} has the fields {set(message) - set(fields)}")
        sent = {name: field for name, field in fields.items() if holds(field["versions"], self.version) and "tag" not in field}
        parts = [self.write(field, field["type"], message.get(name, self.default(field))) for name, field in sent.items()]
        return b"".join(parts) + bytes(self.is_flexible)

    def write(self, field: Message, kind: str, value: Any) -> bytes:
        if kind in NUMBERS:
            return struct.pack(f">{NUMBERS[kind]}", value)
        if kind == "uuid":
            return bytes(value)
        if kind not in EMPTY and not kind.startswith("[]"):
            return self.write_struct(field, value)
        value = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(value)
        head = varint(length + 1) if self.is_flexible else struct.pack(">h" if kind == "string" else ">i", length)
        return head + (bytes(value or b"") if kind in EMPTY else b"".join(self.write(field, kind[2:], one) for one in value or []))

    def read_struct(self, parent: Message, source: io.BytesIO) -> Message:
        fields = [field for field in self.fields(parent) if holds(field["versions"], self.version)]
        message = {name_of(field): self.read(field, field["type"], source) for field in fields if "tag" not in field}
        for _ in range(read_varint(source) if self.is_flexible else 0):
            tag = read_varint(source)
            content = io.BytesIO(source.read(read_varint(source)))
            message |= {name_of(field): self.read(field, field["type"], content) for field in fields if field.get("tag") == tag}
        return message

    def read(self, field: Message, kind: str, source: io.BytesIO) -> Any:
        if kind in NUMBERS:
            return read_number(NUMBERS[kind], source)
        if kind == "uuid":
            return source.read(16)
        if kind not in EMPTY and not kind.startswith("[]"):
            is_null = kind == field["type"] and self.may_be_null(field) and read_number("b", source) < 0
            return None if is_null else self.read_struct(field, source)
        length = read_varint(source) - 1 if self.is_flexible else read_number("h" if kind == "string" else "i", source)
        if length < 0:
            # Java's client could not read it.
            require(self.may_be_null(field), f"{field['name']} may be null in version {self.version}")
            return None
        if kind in EMPTY:
            return source.read(length).decode() if kind == "string" else source.read(length)
        return [self.read(field, kind[2:], source) for _ in range(length)]


class Connection:
    """A connection to a broker on loopback. A call raises `ConnectionError` if the broker has closed it."""

    def __init__(self, port: int, messages: dict[str, Message]) -> None:
        self.messages = messages
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.source = self.socket.makefile("rb")

    def close(self) -> None:
        self.source.close()
        self.socket.close()

    def encode(self, api: str, version: int, /, **fields: Any) -> bytes:
        description = self.messages[f"{api}Request"]
        layout = Layout(description, version)
        head = struct.pack(">hhih", description["apiKey"], version, 1, 4) + b"wire" + bytes(layout.is_flexible)
        body = layout.write_struct(description, fields)
        return struct.pack(">i", len(head) + len(body)) + head + body

    def receive(self) -> bytes:
        """Returns the next answer, after its correlation id."""
        head = self.source.read(8)
        if not head:
            raise ConnectionError("the broker has closed the connection")
        return self.source.read(int.from_bytes(head[:4]) - 4)

    def decode(self, api: str, version: int, answer: bytes) -> Message:
        description = self.messages[f"{api}Response"]
        layout = Layout(description, version)
        # The header of this one answer never has tagged fields.
        source = io.BytesIO(answer[layout.is_flexible and api != "ApiVersions" :])
        message = layout.read_struct(description, source)
        require(not source.read(), f"the answer to {api} {version} ends after its last field")
        return message

    def call(self, api: str, version: int, /, **fields: Any) -> Message:
        self.socket.sendall(self.encode(api, version, **fields))
        return self.decode(api, version, self.receive())


def subscription(topic: str, user_data: bytes = b"") -> bytes:
    """Returns the metadata of a classic member of the type `consumer`."""
    return struct.pack(f">hih{len(topic)}si", 0, 1, len(topic), topic.encode(), len(user_data)) + user_data
