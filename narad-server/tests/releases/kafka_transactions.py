"""Writes transactions that are committed, aborted and open, and notes them for `built/releases/transactions.rs`."""

from dataclasses import dataclass
from typing import Any

from kafka_batch import Producer, batch
from kafka_wire import Client

USER, PASSWORD = "teller", "teller-password"
TIMEOUT_MS = 60_000
# Each transaction moves the group of its own name in this topic, from offset 1 to offset 4.
INPUT = "records"


@dataclass
class Transaction:
    """A transaction with its fate: `committed`, `aborted`, or how the test ends it: `resumed`, `replaced` or `timed_out`."""

    name: str
    fate: str
    producer: Producer
    sequence: int = 0


class Ledger:
    """Partitions that get the same transactions, between plain records."""

    def __init__(self, addresses: list[str], partitions: list[tuple[str, int]]) -> None:
        self.client = Client(addresses, USER, PASSWORD, by_scram=True)
        self.records: dict[tuple[str, int], list[dict[str, Any]]] = {partition: [] for partition in partitions}
        self.transactions: list[Transaction] = []

    def send(self, transaction: Transaction | None = None) -> None:
        """Sends a batch of two records to each partition. The batches of transactions are compressed."""
        producer = transaction.producer if transaction else Producer()
        name = producer.transactional_id
        for (topic, partition), records in self.records.items():
            values = [f"{topic}-{partition}-{len(records) + number}-{name or 'plain'}" for number in range(2)]
            if transaction:
                self.client.add_partition(producer, topic, partition)
            encoded = batch(producer, transaction.sequence, values, "gzip") if transaction else batch(producer, -1, values)
            first = self.client.produce(topic, partition, encoded, name)
            records += [{"offset": offset, "value": value, "transaction": name} for offset, value in enumerate(values, first)]
        if transaction:
            transaction.sequence += 2

    def begin(self, name: str, fate: str) -> Transaction:
        """Begins a transaction with records and an offset."""
        transaction = Transaction(name, fate, self.client.new_producer(name, TIMEOUT_MS))
        self.transactions.append(transaction)
        self.client.commit(name, INPUT, 1, "before")
        self.send(transaction)
        self.client.commit_in_transaction(transaction.producer, name, INPUT, 4, "within")
        return transaction

    def end(self, transaction: Transaction, raises_epoch: bool) -> None:
        """Commits or aborts a transaction, as its fate says."""
        transaction.producer = self.client.end_transaction(transaction.producer, transaction.fate == "committed", raises_epoch)

    def fill(self, prefix: str, open_fates: list[str]) -> None:
        """Leaves transactions open, with ended ones and plain records both before and behind them."""
        self.send()
        self.interleave(f"{prefix}-first", raises_epoch=False)
        for fate in open_fates:
            self.begin(f"{prefix}-{fate}", fate)
        self.interleave(f"{prefix}-behind", raises_epoch=True)
        self.send()

    def interleave(self, prefix: str, raises_epoch: bool) -> None:
        """Aborts a transaction and commits another. Their batches take turns, so each has two ranges of offsets."""
        both = [self.begin(f"{prefix}-{fate}", fate) for fate in ["aborted", "committed"]]
        for transaction in both:
            self.send(transaction)
        for transaction in both:
            self.end(transaction, raises_epoch)

    def manifest(self, is_ahead: bool) -> dict[str, Any]:
        """Returns what a later release must find. `is_ahead` says that the clock was far ahead, so that no id expires."""
        transactions = [{"id": one.name, "fate": one.fate, "producer": one.producer.id, "epoch": one.producer.epoch} for one in self.transactions]
        partitions = [{"topic": topic, "index": index, "records": records} for (topic, index), records in self.records.items()]
        return {"is_ahead": is_ahead, "transactions": transactions, "partitions": partitions}
