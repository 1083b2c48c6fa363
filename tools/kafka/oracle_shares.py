"""The cases of share groups."""

from typing import Any

from kafka_batches import Record, batch
from kafka_messages import Message
from oracle_asker import Asker
from oracle_groups import joining
from oracle_topics import GROUP, SET, UNKNOWN_ID

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
# Kafka's members name themselves by a UUID.
MEMBER, OTHER = "bWVtYmVyLW9mLWEtZ3JvdQ", "YW5vdGhlci1tZW1iZXItMQ"


class Member:
    """The only member of a share group, with its session. The topic has one partition."""

    def __init__(self, ask: Asker) -> None:
        self.ask, self.topic, self.group = ask, ask.topic("t"), ask.name("g")
        self.topic_id = ask.topic_id(self.topic)
        self.session_epoch = 0
        ask.change("", GROUP, self.group, ("share.auto.offset.reset", SET, "earliest"))
        self.epoch = self.beat("", 0, subscribed_topic_names=[self.topic])["member_epoch"]

        def is_assigned(answer: Message) -> bool:
            self.epoch = self.beat("", self.epoch)["member_epoch"]
            return bool(answer["groups"][0]["members"][0]["assignment"]["topic_partitions"])

        ask("", "ShareGroupDescribe", group_ids=[self.group], until=is_assigned)

    def beat(self, case: str, epoch: int, **more: Any) -> Message:
        return self.ask(case, "ShareGroupHeartbeat", **{"group_id": self.group, "member_id": MEMBER, "member_epoch": epoch, **more})

    def send(self, case: str, api: str, *acks: tuple[int, int, list[int]], partition: int = 0, topic_id: bytes = b"", **more: Any) -> None:
        """Each acknowledgement has its first and last offset, and its types."""
        batches = [{"first_offset": first, "last_offset": last, "acknowledge_types": types} for first, last, types in acks]
        topics = [{"topic_id": topic_id or self.topic_id, "partitions": [{"partition_index": partition, "acknowledgement_batches": batches}]}]
        limits = {"max_records": 100, "batch_size": 100, "min_bytes": 1, "max_wait_ms": 100} if api == "ShareFetch" else {}
        request: Message = {"group_id": self.group, "member_id": MEMBER, "share_session_epoch": self.session_epoch, "topics": topics}
        if not self.ask(case, api, **request | limits | more).get("error_code", 1):
            self.session_epoch += 1


def share_members(ask: Asker) -> None:
    member = Member(ask)
    topic, group, none = member.topic, member.group, ask.name("none")
    ask.produce("", topic, batch(Record(), Record(), Record()))
    for case, more in dict[str, Message]({
        "an empty id": {"group_id": ""},
        "an id with odd signs": {"group_id": ask.name("é /:")},
        "no member id": {"member_id": ""},
        "no subscription": {"subscribed_topic_names": None},
        "no topics": {"subscribed_topic_names": []},
        "an empty rack": {"rack_id": ""},
        "an unknown topic": {"subscribed_topic_names": [none]},
    }).items():
        member.beat(case, 0, **{"group_id": ask.name(case.replace(" ", "-")), "subscribed_topic_names": [none], **more})
    member.beat("nothing new", member.epoch)
    member.beat("a future epoch", member.epoch + 5)
    member.beat("epoch -2", -2)
    member.beat("an unknown member", member.epoch, member_id=OTHER)
    member.beat("an unknown group", 1, group_id=none)
    for case, name in {"one member": group, "an unknown group": none, "an empty id": ""}.items():
        ask(case, "ShareGroupDescribe", group_ids=[name])
    ask("a share group", "DescribeGroups", groups=[group])
    ask("a share group", "ConsumerGroupDescribe", group_ids=[group])
    ask("a share group", "JoinGroup", **joining(group, topic))
    ask("a share group with a member", "DeleteGroups", groups_names=[group])
    ask.commit("a share group", group, topic)

    def describe(case: str, name: str = group, of: str | None = topic, partition: int = 0) -> None:
        ask(case, "DescribeShareGroupOffsets", groups=[{"group_id": name, "topics": of and [{"topic_name": of, "partitions": [partition]}]}])

    def alter(case: str, offset: int, name: str = group, of: str = topic, partition: int = 0) -> None:
        partitions = [{"partition_index": partition, "start_offset": offset}]
        ask(case, "AlterShareGroupOffsets", group_id=name, topics=[{"topic_name": of, "partitions": partitions}])

    def delete(case: str, name: str = group, of: str = topic) -> None:
        ask(case, "DeleteShareGroupOffsets", group_id=name, topics=[{"topic_name": of}])

    alter("a group with a member", 1)
    delete("a group with a member")
    member.beat("a member that leaves", -1)
    ask("an empty group", "ShareGroupDescribe", group_ids=[group])
    ask("an empty share group", "ListGroups", since=5, states_filter=["Empty"], types_filter=["share"])
    alter("an empty group", 1)
    describe("after a move")
    describe("all topics", of=None)
    alter("a new group", 2, ask.name("new"))
    describe("a new group", ask.name("new"))
    alter("beyond the end", 9, ask.name("new"))
    alter("an empty id", 1, "")
    alter("an unknown topic", 1, of=none)
    alter("an unknown partition", 1, partition=1)
    describe("an unknown group", none)
    describe("an unknown topic", of=none)
    describe("an unknown partition", partition=1)
    delete("an unknown group", none)
    delete("an empty id", "")
    delete("an unknown topic", of=none)
    delete("a topic")
    describe("after a delete")
    ask("an empty share group", "DeleteGroups", groups_names=[ask.name("new")])


def share_records(ask: Asker) -> None:
    member = Member(ask)
    fetch, acknowledge = "ShareFetch", "ShareAcknowledge"
    for api in (fetch, acknowledge):
        member.send("no session", api, share_session_epoch=1)
        member.send("the end of no session", api, share_session_epoch=-1)
        member.send("no group", api, group_id=None)
        member.send("no member", api, member_id="")
    member.send("the start of a session", acknowledge)
    member.send("an acknowledgement at the start of a session", fetch, (0, 0, [ACCEPT]))
    member.send("an empty partition", fetch)
    ask.produce("", member.topic, batch(*(Record(b"%d" % number) for number in range(8))))
    member.send("eight records", fetch, max_wait_ms=30_000)
    member.send("while all are locked", fetch)
    for api in (fetch, acknowledge):
        member.send("a wrong epoch", api, share_session_epoch=99)
    for case, acks in dict[str, list[tuple[int, int, list[int]]]]({
        "an accept": [(0, 0, [ACCEPT])],
        "a second accept": [(0, 0, [ACCEPT])],
        "one type for each record": [(1, 3, [REJECT, RELEASE, GAP])],
        "an accept of a released record": [(2, 2, [ACCEPT])],
        "a record that was never delivered": [(20, 20, [ACCEPT])],
        "no types": [(4, 4, [])],
        "too few types": [(4, 6, [ACCEPT, ACCEPT])],
        "an unknown type": [(4, 4, [9])],
        "a range that runs backwards": [(5, 4, [ACCEPT])],
        "ranges that overlap": [(4, 6, [ACCEPT]), (5, 6, [ACCEPT])],
        "no ranges": [],
    }).items():
        member.send(case, acknowledge, *acks)
    member.send("a renewal", acknowledge, (4, 4, [RENEW]), since=2, is_renew_ack=True)
    member.send("a renewal that is not announced", acknowledge, (4, 4, [RENEW]))
    member.send("an unknown topic", acknowledge, (4, 4, [ACCEPT]), topic_id=UNKNOWN_ID)
    member.send("an unknown partition", acknowledge, (4, 4, [ACCEPT]), partition=1)
    member.send("an accept, and a released record", fetch, (4, 4, [ACCEPT]), max_wait_ms=30_000)
    member.send("a renewal that also fetches", fetch, (5, 5, [RENEW]), since=2, is_renew_ack=True)
    member.send("the end of a session", acknowledge, (2, 2, [ACCEPT]), share_session_epoch=-1)
    member.session_epoch = 0
    member.send("what the last session has left", fetch, max_wait_ms=30_000)
    member.send("an unknown topic", fetch, topic_id=UNKNOWN_ID)
    member.session_epoch = 0
    member.send("an unknown partition", fetch, partition=1, member_id=OTHER)


SCRIPTS = [share_members, share_records]
