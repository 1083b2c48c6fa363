"""What becomes of a transaction when the broker stops listening for Kafka's clients."""

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Broker, require, wait_until
from kafka_clients import librdkafka


def turned_off(broker: Broker) -> None:
    """A transaction that is open when Kafka's listener is turned off times out, and `/v1` gets the message behind it."""
    topic = broker.create("held", partitions=1)
    settings = {"transactional.id": topic, "transaction.timeout.ms": 10_000, "log_level": 0}
    producer = confluent_kafka.Producer({**librdkafka(broker.target), **settings})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce(topic, b"open")
    require(producer.flush(PATIENCE) == 0, "the record is answered")
    broker.v1("POST", f"topics/{topic}/produce", "behind")
    broker.end()

    at = broker.command.index("--kafka-addr")
    del broker.command[at : at + 2]
    broker.start()
    broker.wait_until_ready()
    wait_until("the transaction has its marker", lambda: broker.v1("GET", f"topics/{topic}")["partition_stats"][0].get("high_watermark") == 3)
    require(broker.v1("GET", f"topics/{topic}/consume?wait=10s")["payload"] == "behind", "/v1 gets the message behind the transaction")
