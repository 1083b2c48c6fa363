"""Steps that produce and browse messages."""

import base64

from console_broker import Broker
from console_browser import HOSTILE, Browser

# Both are spelt with a joiner.
PERSIAN = "می\u200cخواهم"
EMOJI = "👩\u200d💻"


def messages(page: Browser, broker: Broker) -> None:
    page.go("topics/jobs/produce", "jobs")
    page.write({"Message": HOSTILE, "Key": "first"})
    page.button("More")
    page.write({"Headers": "language: en"})
    assert "Delete the key" not in page.text(), "a topic without compaction offers a tombstone"
    page.picture("produce")
    page.button("Produce")
    page.sees("The message is on disk.")
    letters = [{"payload": {"job": number, "large": 12345678901234567890}, "key": f"key-{number}"} for number in range(120)]
    broker.request("POST", "/v1/topics/jobs/produce/batch", {"messages": letters})
    broker.request("POST", "/v1/topics/jobs/produce", b"\x00\xff\xfe")
    page.until(lambda: broker.lag("jobs") == 122, "the messages do not reach their partitions")

    page.go("topics/jobs/messages", "jobs")
    page.sees("50 messages")
    page.button("Show more")
    page.sees("100 messages")
    page.write({"Containing": "onerror"})
    page.button("Show")
    page.sees("1 message of the 122 looked at")
    page.click(".message summary")
    page.sees("language")
    page.sees(HOSTILE)
    page.write({"Containing": '"job": 77,'})
    page.button("Show")
    page.sees("key-77")
    page.click(".message summary")
    page.sees("12345678901234567890")
    page.picture("messages")
    assert broker.request("GET", "/v1/topics/jobs")["partition_stats"][0]["consumer_offset"] == 0, "a message was taken"


def search(page: Browser, text: str, result: str) -> None:
    page.write({"Containing": text})
    page.button("Show")
    page.until(lambda: page.texts(".preview") == [result], f"a search for {text} does not find {result}")


def payloads(page: Browser, broker: Broker) -> None:
    """Shows and finds payloads as they are stored, whatever they are."""
    deep = "[" * 5000 + "]" * 5000
    price = '{"price": 1.10,  "2": "\\u00e9", "2": 1e3}'
    broker.topic("odd", [])
    for payload in [b"before", deep.encode(), price.encode(), b"\x00\xff"]:
        broker.request("POST", "/v1/topics/odd/produce", payload)

    page.go("topics/odd/messages", "odd")
    page.sees("4 messages shown")
    assert page.texts(".preview") == ["0x00ff", price, deep[:300], "before"]
    page.click(".messages li:nth-child(3) summary")
    page.until(lambda: page.texts("pre") == [deep], "the deep message is not shown")
    search(page, '"price": 1.10', price)
    page.click(".message summary")
    page.until(lambda: page.texts("pre") == [price], "the message is rewritten")


def keys(page: Browser, broker: Broker) -> None:
    """Different keys look different."""
    shown = {
        b"\x00\x00\x00\x01": "0x00000001",
        b"\x00\x00\x00\x02": "0x00000002",
        b"\xff\xfe": "0xfffe",
        b"a": "a",
        b"a ": "0x6120",
        "zoë k".encode(): "zoë k",
        PERSIAN.encode(): PERSIAN,
        EMOJI.encode(): EMOJI,
        "a\u200cb".encode(): "0x61e2808c62",
        b"customer-0000000000000000000000000000001": "customer-0000000000000000000000000000001",
        b"customer-0000000000000000000000000000002": "customer-0000000000000000000000000000002",
        b"k" * 999 + b"1": "k" * 50 + "…" + "k" * 49 + "1",
    }
    broker.topic("keyed", [{"key": base64.b64encode(key).decode(), "key_encoding": "base64", "payload": index} for index, key in enumerate(shown)])

    page.go("topics/keyed/messages", "keyed")
    page.sees("12 messages shown")
    assert page.texts(".key")[::-1] == list(shown.values()), page.texts(".key")
    assert page.script("return [...document.querySelectorAll('.key')].every((key) => key.scrollWidth <= key.clientWidth)"), "a key is cut"
    page.click(".message summary")
    page.until(lambda: page.fact("Key") == "k" * 999 + "1", "the whole key is not shown")
    page.picture("keys")
    search(page, "0xfffe", "2")


def acks(page: Browser, broker: Broker) -> None:
    """A message shows what each group has done with it by now, and never calls an acked message not acked."""
    broker.topic("done", [{"payload": number} for number in range(3)])
    broker.request("PUT", "/v1/topics/done/groups/mail", {"start": "earliest"})
    page.go("topics/done/messages", "done")
    page.sees("3 messages shown")

    def ack(query: str, index: int) -> None:
        taken = broker.request("GET", f"/v1/topics/done/consume?max=3&wait=5s&{query}")["messages"]
        broker.request("POST", f"/v1/topics/done/ack?receipt_handle={taken[index]['receipt_handle']}&{query}")

    ack("group=mail", 0)
    page.click(".messages li:nth-child(3) summary")
    page.until(lambda: (page.fact("Group mail"), page.fact("Default group")) == ("acked or skipped", "not in use"), "the ack is not shown")
    ack("", 2)
    page.update()
    page.until(lambda: page.fact("Default group") == "not acked", "the open message does not follow")
    page.click(".messages li:nth-child(1) summary")
    page.until(lambda: page.texts(".message dd")[1] == "acked or skipped", "an ack out of order is not shown")
