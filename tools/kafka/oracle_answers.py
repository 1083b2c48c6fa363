"""Reduces an answer to what a client relies on, and names the differences between two such answers."""

from collections.abc import Iterator
from typing import Any

from kafka.errors import for_code  # type: ignore[import-not-found]
from kafka.record.memory_records import MemoryRecords  # type: ignore[import-not-found]
from kafka_batches import NOW
from kafka_messages import Message

# Texts for people, and facts of one installation.
IGNORED = {"throttle_time_ms", "error_message", "acknowledge_error_message", "batch_index_error_message", "documentation", "log_dir"}
IGNORED |= {"port", "cluster_id", "finalized_features_epoch", "current_leader", "node_endpoints"}
# Each broker chooses these. What counts is which of them are the same.
CHOSEN = {"member_id", "leader", "topic_id", "producer_id", "node_id", "broker_id", "leader_id", "controller_id", "replica_nodes", "isr_nodes"}
# Of these, only the sign counts.
SIGNS = {"member_epoch", "group_epoch", "assignment_epoch", "partition_size", "total_bytes", "usable_bytes", "session_id"}
SIGNS |= {"log_append_time_ms", "transaction_start_time_ms", "last_timestamp"}
# The order of a list has no meaning, so it is sorted by these.
IDENTIFYING = ["name", "topic", "topic_name", "topic_id", "resource_name", "group_id", "transactional_id", "key", "member_id"]
IDENTIFYING += ["partition_index", "index", "producer_id"]
ERRORS = {"error_code", "partition_error_code", "acknowledge_error_code"}
# Kafka's names, where kafka-python has others.
RENAMED = {-1: "UNKNOWN_SERVER_ERROR", 0: "NONE", 6: "NOT_LEADER_OR_FOLLOWER", 10: "MESSAGE_TOO_LARGE", 17: "INVALID_TOPIC_EXCEPTION"}
RENAMED |= {39: "INVALID_REPLICA_ASSIGNMENT", 128: "INVALID_REGULAR_EXPRESSION"}


def error_name(code: int) -> str:
    return RENAMED.get(code) or str(for_code(code).message)


def errors_in(value: Any) -> set[str]:
    if isinstance(value, dict):
        return {error_name(value[field]) for field in ERRORS & set(value) if value[field]} | errors_in(list(value.values()))
    return set().union(*map(errors_in, value)) if isinstance(value, list) else set()


def moment(timestamp: int) -> object:
    """Cases write timestamps up to ten seconds after `NOW`, or far from it. Others are from a broker's clock."""
    return "the broker's time" if NOW + 10_000 < timestamp < NOW + 1_800_000 else timestamp if timestamp <= 0 else f"now{timestamp - NOW:+}"


def consumed(partition: Message, first: int, is_committed: bool) -> Message:
    """Returns the records that a consumer gives to its program, and its position after them."""
    aborted = list(partition.pop("aborted_transactions", None) or []) if is_committed else []
    partition.pop("aborted_transactions", None)
    records, position = [], first
    for batch in MemoryRecords(partition["records"] or b""):
        position = batch.next_offset
        hiding = [one for one in aborted if one["producer_id"] == batch.producer_id and one["first_offset"] <= batch.last_offset]
        if batch.is_control_batch:
            aborted = [one for one in aborted if one not in hiding]
        elif not (hiding and batch.is_transactional):
            records += [record for record in batch if record.offset >= first]
    fields = ["offset", "timestamp", "timestamp_type", "key", "value", "headers"]
    return {**partition, "records": [{field: getattr(record, field) for field in fields} for record in records], "position": position}


def as_read(api: str, request: Message, answer: Message) -> Message:
    """Replaces batches by their records. A broker may cut and compress them as it likes. A topic that was only checked needs no id."""
    for topic in answer["responses"] if api in ("Fetch", "ShareFetch") else []:
        for place, partition in enumerate(topic["partitions"]):
            if api == "Fetch":
                asked = [one for named in request["topics"] if named["topic"] == topic["topic"] for one in named["partitions"]]
                first = next(one["fetch_offset"] for one in asked if one["partition"] == partition["partition_index"])
                topic["partitions"][place] = consumed(partition, first, request.get("isolation_level") == 1)
                continue
            ranges = partition.pop("acquired_records")
            counts = {offset: one["delivery_count"] for one in ranges for offset in range(one["first_offset"], one["last_offset"] + 1)}
            records = consumed(partition, 0, False)["records"]
            partition["records"] = [{**one, "delivery_count": counts[one["offset"]]} for one in records if one["offset"] in counts]
    for topic in answer["topics"] if api == "CreateTopics" and request.get("validate_only") else []:
        topic.pop("topic_id", None)
    if api == "ShareFetch":
        # An answer may leave out a partition of which it has nothing to say.
        partitions = [one for topic in answer.pop("responses") for one in topic["partitions"]]
        answer["partitions"] = [one for one in partitions if one["records"] or errors_in(one)]
    return answer


class Reducer:
    """Reduces the answers of one broker to one script of cases."""

    def __init__(self) -> None:
        # The name of each id: that of the case in which it first came, unless the script knew it before.
        self.chosen: dict[object, str] = {}
        self.case = ""

    def of_case(self, case: str, answer: Message) -> Any:
        self.case = case
        return self.reduced(answer)

    def reduced(self, value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            # Beside an error, the other fields have no meaning.
            error = next((name for name in ("error_code", "partition_error_code") if value.get(name)), None)
            return {name: self.reduced(one, name) for name, one in value.items() if (name == error if error else name not in IGNORED)}
        if isinstance(value, list):
            return self.reduced_list(value, field)
        if field in CHOSEN and value not in (None, "", -1, bytes(16)):
            earlier = sum(label.endswith(f" of `{self.case}`") for label in self.chosen.values())
            return self.chosen.setdefault((field, value) if field == "producer_id" else value, f"id {earlier + 1} of `{self.case}`")
        if field in ERRORS:
            return error_name(value)
        if field in SIGNS:
            return "positive" if value > 0 else value
        if field == "timestamp":
            return moment(value)
        return f"{len(value)} bytes" if isinstance(value, bytes | str) and len(value) > 100 else value

    def reduced_list(self, values: list[Any], field: str) -> Any:
        if field == "configs":
            return {one["name"]: {name: one[name] for name in ("value", "config_source")} for one in values}
        if field in ("records", "headers"):
            return [self.reduced(one) for one in values]

        def identity(one: Any) -> str:
            return str([self.reduced(one[name], name) for name in IDENTIFYING if name in one] if isinstance(one, dict) else one)

        return [self.reduced(one, field) for one in sorted(values, key=identity)]


def brief(value: Any) -> str:
    if isinstance(value, dict):
        return str(value.get("error_code") or value.get("partition_error_code") or value.get("value", "some"))
    return f"{len(value)} entries" if isinstance(value, list) else "no id" if value == bytes(16) else str(value) or '""'


def differences(kafka: Any, narad: Any, field: str = "answer") -> Iterator[str]:
    if isinstance(kafka, list) and isinstance(narad, list) and len(kafka) == len(narad):
        for pair in zip(kafka, narad, strict=True):
            yield from differences(*pair, field)
    elif isinstance(kafka, dict) and isinstance(narad, dict):
        errors = [name for name in ("error_code", "partition_error_code") if kafka.get(name) != narad.get(name)]
        for name in errors or {**kafka, **narad}:
            # The name of a setting says more than `value`.
            inner = f"{field} {name}" if name in ("value", "config_source") and field != "records" else name
            yield from differences(kafka.get(name, "absent"), narad.get(name, "absent"), inner)
    elif kafka != narad:
        yield f"{field}: Kafka {brief(kafka)}, Narad {brief(narad)}"
