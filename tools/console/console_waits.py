"""Steps in which consumers wait: at an open transaction, or at a delayed message."""

import re
import time

import confluent_kafka  # type: ignore[import-not-found]
from console_broker import Broker
from console_browser import Browser

READS = "return performance.getEntriesByType('resource').filter(({ name }) => name.includes('/consume')).length"


def send(producer: confluent_kafka.Producer, count: int) -> None:
    """Begins a transaction, and sends its messages to the second partition of `ledger`."""
    producer.begin_transaction()
    for number in range(count):
        producer.produce("ledger", f"entry {number}", partition=1)
    assert producer.flush(20) == 0


def transaction(page: Browser, broker: Broker) -> None:
    """The pages name an open transaction, show what is committed before it, and count only that."""
    broker.topic("ledger", [], partitions=2)
    producer = confluent_kafka.Producer({**broker.kafka_login(), "transactional.id": "booking", "transaction.timeout.ms": 600000})
    producer.init_transactions(20)
    send(producer, 5)
    producer.commit_transaction(20)
    send(producer, 3000)
    held = broker.request("GET", "/v1/topics/ledger")["partition_stats"][1]["open_transaction"]
    # The marker of the first transaction has the offset 5.
    named = re.compile(rf"ledger, partition 1: a transaction of producer {held['producer']} has been open for \d+ (s|min), at offset 6\n")

    page.script("performance.clearResourceTimings()")
    page.go("topics/ledger/messages", "ledger")
    page.sees("5 messages shown")
    assert 0 < page.script(READS) < 5, "the page asks for the offsets of the open transaction"
    for address, heading in [("topics/ledger/messages", "ledger"), ("health", "Health"), ("topics/ledger", "ledger")]:
        page.go(address, heading)
        page.shows(lambda: named.search(page.text()), f"{address} does not name the transaction")
        assert "Everything works" not in page.text()
    assert page.row("Partition 1")[:2] == ["5", "5"], page.row("Partition 1")
    page.picture("transaction")

    page.labelled("Move the default group")
    page.choose("Move to", "the end")
    page.button("Count the messages")
    page.sees("It skips 5 messages")
    page.go("topics/ledger/settings", "ledger")
    page.button("Purge the messages…")
    page.sees("This deletes 5 messages")
    page.sees("A transaction is open in partition 1.")
    page.picture("purge-transaction")

    producer.abort_transaction(20)
    page.go("topics/ledger", "ledger")
    page.shows(lambda: page.row("Partition 1")[:2] == ["5", "5"] and "transaction" not in page.text(), "the aborted transaction is still shown")


def delay(page: Browser, broker: Broker) -> None:
    """The page says for which delayed message Kafka's consumers wait, and until when."""
    # The broker can round the seconds up.
    due = int(time.time()) // 60 * 60 + 3600
    broker.topic("reminders", [{"payload": "now"}, {"payload": "later", "deliver_at_ms": due * 1000}, {"payload": "behind"}])
    reader = confluent_kafka.Consumer({**broker.kafka_login(), "group.id": "reminding"})
    reader.assign([confluent_kafka.TopicPartition("reminders", 0, 0)])
    page.until(lambda: reader.poll(0.1), "the consumer gets no message")

    page.go("health", "Health")

    named = time.strftime("reminders/0: message 1 is delayed until %Y-%m-%dT%H:%M:", time.gmtime(due))
    page.shows(lambda: named in page.text(), "the delayed message is not named")
    page.sees("Nothing is lost")
    page.picture("delay")
    reader.close()
    broker.request("DELETE", "/v1/topics/reminders")
