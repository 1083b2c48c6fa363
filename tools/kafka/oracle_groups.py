"""The cases of consumer groups and their offsets."""

import struct
from typing import Any

from kafka_messages import Message, subscription
from oracle_asker import Asker

REBALANCE_IN_PROGRESS = 27
PROTOCOL: Message = {"protocol_type": "consumer", "protocol_name": "range"}


def joining(group: str, topic: str, **more: Any) -> Message:
    protocols = [{"name": "range", "metadata": subscription(topic)}]
    timeouts = {"session_timeout_ms": 120_000, "rebalance_timeout_ms": 120_000}
    return {"group_id": group, "protocol_type": "consumer", "protocols": protocols, **timeouts, **more}


def join(ask: Asker, case: str, request: Message) -> Message:
    """Joins as a new member. Later versions first get an id."""
    answer = ask(case, "JoinGroup", **request)
    if answer["error_code"] == 79:
        return ask(case and f"{case}, with its id", "JoinGroup", **{**request, "member_id": answer["member_id"]})
    return answer


def sync(ask: Asker, case: str, **fields: Any) -> None:
    ask(case, "SyncGroup", **PROTOCOL | fields)


def delete_offset(ask: Asker, case: str, group: str, topic: str, partition: int = 0) -> None:
    ask(case, "OffsetDelete", group_id=group, topics=[{"name": topic, "partitions": [{"partition_index": partition}]}])


def offsets(ask: Asker) -> None:
    topic, group, none = ask.topic("t", 2), ask.name("g"), ask.name("none")
    for case, key, kind in [("a group", group, 0), ("no name", "", 0), ("a transaction", group, 1), ("a share", "x", 2), ("an unknown kind", "x", 9)]:
        ask(case, "FindCoordinator", since=min(kind, 1), key=key, coordinator_keys=[key], key_type=kind)
    ask("two groups", "FindCoordinator", since=4, coordinator_keys=[group, none])
    ask("no groups", "FindCoordinator", since=4)

    ask.offsets("an unknown group", group, topic)
    ask.offsets("all topics of an unknown group", group, None)
    ask.commit("a member of an unknown group", group, topic, generation_id_or_member_epoch=1, member_id="m")
    for case, offset, more in list[tuple[str, int, Message]]([
        ("an offset beyond the end", 9, {"committed_metadata": "note"}),
        ("a lower offset", 0, {}),
        ("null metadata", 1, {"committed_metadata": None}),
        ("metadata of 4,096 bytes", 2, {"committed_metadata": "x" * 4096}),
        ("metadata of 4,097 bytes", 3, {"committed_metadata": "x" * 4097}),
        ("a leader epoch", 4, {"committed_leader_epoch": 0}),
        ("a negative offset", -5, {}),
        ("one more offset", 5, {}),
    ]):
        ask.commit(case, group, topic, offset, more)
        ask.offsets(f"after {case}", group, topic)
    ask.commit("an unknown topic", group, none)
    ask.commit("an unknown partition", group, topic, 1, {"partition_index": 2})
    ask.commit("a member of a group without members", group, topic, generation_id_or_member_epoch=1, member_id="m")
    ask("no topics", "OffsetCommit", group_id=group)
    ask.offsets("all topics", group, None)
    ask.offsets("an unknown topic", group, none)
    ask.offsets("stable offsets", group, topic, since=7, require_stable=True)
    ask("two groups", "OffsetFetch", since=8, groups=[{"group_id": group, "topics": None}, {"group_id": none, "topics": None}])
    ask("a group that only commits", "DescribeGroups", groups=[group])
    ask("a group that only commits", "ListGroups")
    ask("a group that only commits", "ConsumerGroupDescribe", group_ids=[group])
    for case, name in {"an id with odd signs": ask.name("é /:"), "an id of 300 bytes": ask.name("x" * 300), "an empty id": ""}.items():
        ask.commit(case, name, topic)
        ask.offsets(case, name, topic)
    ask("an unknown group", "DescribeGroups", groups=[none])
    ask("the rights", "DescribeGroups", since=3, groups=[none], include_authorized_operations=True)

    ask.commit("", group, topic, 1, {"partition_index": 1})
    for case, arguments in dict[str, tuple[str, str, int]]({
        "an offset": (group, topic, 0),
        "an offset that is gone": (group, topic, 0),
        "an unknown group": (none, topic, 0),
        "an empty id": ("", topic, 0),
        "an unknown topic": (group, none, 0),
        "an unknown partition": (group, topic, 2),
    }).items():
        delete_offset(ask, case, *arguments)
    ask.offsets("after a delete", group, topic)
    ask("a group and an unknown one", "DeleteGroups", groups_names=[group, none])
    ask("a deleted group", "DeleteGroups", groups_names=[group])
    ask.offsets("a deleted group", group, topic)


def classic_groups(ask: Asker) -> None:
    topic, other, group, none = ask.topic("t", 2), ask.topic("other"), ask.name("g"), ask.name("none")
    request = joining(group, topic)
    ask.offsets("", group, topic)
    for case, more in dict[str, Message]({
        "an empty id": {"group_id": ""},
        "an unknown member of an unknown group": {"member_id": "m"},
        "a session of 0.5 s": {"session_timeout_ms": 500},
        "a session of 2 s": {"session_timeout_ms": 2000, "group_id": ask.name("short")},
        "a session of an hour": {"session_timeout_ms": 3_600_000},
        "no protocols": {"protocols": [], "group_id": ask.name("bad")},
        "no protocol type": {"protocol_type": "", "group_id": ask.name("bad")},
    }).items():
        ask(case, "JoinGroup", **request | more)
    for case, name in {"an unknown group": none, "an empty id": ""}.items():
        ask(case, "Heartbeat", group_id=name, member_id="m", generation_id=1)
        sync(ask, case, group_id=name, member_id="m", generation_id=1)

    def leave(case: str, member: str, name: str = group) -> None:
        ask(case, "LeaveGroup", group_id=name, member_id=member, members=[{"member_id": member}])

    leave("an unknown group", "m", none)
    leave("an empty id", "m", "")
    first = join(ask, "the first member", request)["member_id"]
    me: Message = {"group_id": group, "member_id": first, "generation_id": 1}
    ask("before the assignment", "Heartbeat", **me)
    ask("before the assignment", "DescribeGroups", groups=[group])
    ask.commit("before the assignment", group, topic, member_id=first, generation_id_or_member_epoch=1)
    sync(ask, "another protocol", since=5, protocol_name="other", **me)
    sync(ask, "the leader", assignments=[{"member_id": first, "assignment": b"a"}], **me)
    for case, more in dict[str, Message]({
        "a member": {},
        "an old generation": {"generation_id": 0},
        "a future generation": {"generation_id": 2},
        "an unknown member": {"member_id": "m"},
        "no member": {"member_id": "", "generation_id": -1},
    }).items():
        sender = me | more
        ask(case, "Heartbeat", **sender)
        sync(ask, case, **sender)
        ask.commit(case, group, topic, member_id=sender["member_id"], generation_id_or_member_epoch=sender["generation_id"])
    ask.commit("a topic that the member does not read", group, other, member_id=first, generation_id_or_member_epoch=1)
    ask("no protocol", "SyncGroup", **me)
    ask("a stable group", "DescribeGroups", groups=[group])
    ask("a stable group", "ConsumerGroupDescribe", group_ids=[group])
    ask("a consumer group", "ShareGroupDescribe", group_ids=[group])
    ask("a consumer group", "ShareGroupHeartbeat", group_id=group, member_id="m", subscribed_topic_names=[topic])
    for states in (["Stable"], ["stable"], ["Unknown"]):
        ask(f"the states {states[0]}", "ListGroups", since=4, states_filter=states)
    for types in (["classic"], ["Classic"], ["consumer"]):
        ask(f"the type {types[0]}", "ListGroups", since=5, states_filter=["Stable"], types_filter=types)
    ask("a group with a member", "DeleteGroups", groups_names=[group])
    delete_offset(ask, "a topic that a member reads", group, topic)
    delete_offset(ask, "a topic that no member reads", group, other)
    ask("an unknown member", "JoinGroup", **request | {"member_id": "m"})
    ask("another protocol type", "JoinGroup", **request | {"protocol_type": "connect"})
    ask("no common protocol", "JoinGroup", **request | {"protocols": [{"name": "other", "metadata": subscription(topic)}]})
    leave("an unknown member", "m")

    second = ask("a second member", "JoinGroup", since=4, **request)["member_id"]
    joined = ask.begin("a second member, with its id", "JoinGroup", **request | {"member_id": second})
    ask("during a rebalance", "Heartbeat", until=lambda answer: answer["error_code"] == REBALANCE_IN_PROGRESS, **me)
    sync(ask, "during a rebalance", **me)
    ask("during a rebalance", "DescribeGroups", groups=[group])
    ask.commit("during a rebalance", group, topic, member_id=first, generation_id_or_member_epoch=1)
    ask("the leader, again", "JoinGroup", **request | {"member_id": first})
    joined()
    me["generation_id"] = 2
    synced = ask.begin("a follower that gets no assignment", "SyncGroup", **PROTOCOL | me | {"member_id": second})
    sync(ask, "the leader, with an unknown member", assignments=[{"member_id": one, "assignment": b"b"} for one in (first, "m")], **me)
    synced()
    ask("a follower, again", "JoinGroup", **request | {"member_id": second})
    leave("a follower", second)
    ask("after a member has left", "Heartbeat", **me)
    leave("the last member", first)
    ask("an empty group", "DescribeGroups", groups=[group])
    ask("an empty group", "Heartbeat", **me)
    join(ask, "an empty group", request)


def static_members(ask: Asker) -> None:
    topic, group = ask.topic("t"), ask.name("g")
    for api, since in {"JoinGroup": 5, "SyncGroup": 3, "Heartbeat": 3, "LeaveGroup": 3, "OffsetCommit": 7, "DescribeGroups": 4}.items():
        ask.only(api, since)
    request = joining(group, topic, group_instance_id="i")
    old = ask("a static member", "JoinGroup", **request)["member_id"]
    me: Message = {"group_id": group, "generation_id": 1, "group_instance_id": "i"}
    sync(ask, "a static member", member_id=old, assignments=[{"member_id": old, "assignment": b"a"}], **me)
    new = ask("a static member that returns", "JoinGroup", **request)["member_id"]
    sync(ask, "a static member that returns", member_id=new, **me)
    ask("a static member", "DescribeGroups", groups=[group])
    for case, sender in {"a replaced member": {"member_id": old}, "an unknown instance": {"member_id": new, "group_instance_id": "j"}}.items():
        ask(case, "Heartbeat", **me | sender)
        sync(ask, case, **me | sender)
    ask("a replaced member", "JoinGroup", member_id=old, **request)
    ask.commit("a replaced member", group, topic, member_id=old, group_instance_id="i", generation_id_or_member_epoch=1)
    for case, member, instance in [("a replaced member", old, "i"), ("an unknown instance", "", "j"), ("an instance", "", "i")]:
        ask(case, "LeaveGroup", group_id=group, members=[{"member_id": member, "group_instance_id": instance}])
    ask("a removed instance", "Heartbeat", member_id=new, **me)


def new_groups(ask: Asker) -> None:
    topic, group, none = ask.topic("t", 2), ask.name("g"), ask.name("none")
    topic_id = ask.topic_id(topic)
    first: Message = {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": [topic], "topic_partitions": []}

    def beat(case: str, member: str, epoch: int, **more: Any) -> Message:
        return ask(case, "ConsumerGroupHeartbeat", **{"group_id": group, "member_id": member, "member_epoch": epoch, **more})

    def owning(answer: Message) -> Message:
        return {"topic_partitions": (answer["assignment"] or {"topic_partitions": []})["topic_partitions"]}

    for case, more in dict[str, Message]({
        "an empty id": {"group_id": ""},
        "no rebalance timeout": {"rebalance_timeout_ms": -1},
        "no subscription": {"subscribed_topic_names": None},
        "no list of partitions": {"topic_partitions": None},
        "partitions at the start": {"topic_partitions": [{"topic_id": topic_id, "partitions": [0]}]},
        "an unknown assignor": {"server_assignor": "x"},
        "an empty instance": {"instance_id": ""},
        "an empty rack": {"rack_id": ""},
        "a bad expression": {"since": 1, "subscribed_topic_regex": "("},
        "an unknown topic": {"subscribed_topic_names": [none]},
        "no topics": {"subscribed_topic_names": []},
    }).items():
        beat(case, "m", 0, **first | {"group_id": ask.name(case.replace(" ", "-"))} | more)
    beat("no member id", "", 0, **first | {"group_id": ask.name("anonymous")})
    for epoch in (1, -1, -2, -3):
        beat(f"epoch {epoch} in an unknown group", "m", epoch)
    for case, name in {"an unknown group": none, "an empty id": ""}.items():
        ask(case, "ConsumerGroupDescribe", group_ids=[name])

    answer = beat("the first member", "a", 0, server_assignor="range", **first)
    epoch = answer["member_epoch"]
    beat("a member that has its partitions", "a", epoch, **owning(answer))
    beat("nothing new", "a", epoch)
    beat("an unknown member", "m", epoch)
    beat("a future epoch", "a", epoch + 5)
    for case, member, given in [("a member", "a", epoch), ("a future epoch", "a", epoch + 5), ("an unknown member", "m", epoch), ("nobody", "", -1)]:
        ask.commit(f"{case} in the new protocol", group, topic, since=9, member_id=member, generation_id_or_member_epoch=given)
        ask.offsets(f"{case} in the new protocol", group, topic, {"member_id": member or None, "member_epoch": given}, since=9)
    ask.commit("any version in the new protocol", group, topic, member_id="a", generation_id_or_member_epoch=epoch)
    ask("one member", "ConsumerGroupDescribe", group_ids=[group])
    ask("a group of the new protocol", "DescribeGroups", groups=[group])
    ask("a group of the new protocol", "DeleteGroups", groups_names=[group])
    delete_offset(ask, "a topic that a member of the new protocol reads", group, topic)

    second = beat("a second member", "b", 0, server_assignor="range", instance_id="i", **first)["member_epoch"]
    ask("a group that reconciles", "ListGroups", since=5, states_filter=["Reconciling"], types_filter=["consumer"])
    # Which member gets which partition is the broker's choice.
    kept = beat("", "a", epoch)
    epoch = beat("", "a", epoch, **owning(kept))["member_epoch"]
    beat("", "b", second, **owning(beat("", "b", second)))
    beat("an instance that is taken", "c", 0, instance_id="i", **first)
    beat("another member with the instance", "a", epoch, instance_id="i")
    beat("a static member that leaves for a while", "b", -2, instance_id="i")
    beat("", "c", 0, instance_id="i", **first)
    beat("a replaced member", "b", second, instance_id="i")
    ask("an instance of the new protocol", "LeaveGroup", since=3, group_id=group, members=[{"group_instance_id": "i"}])
    beat("the last member takes all", "a", epoch)
    beat("a member that leaves", "a", -1)
    beat("a member that has left", "a", epoch)
    ask("an empty group", "ConsumerGroupDescribe", group_ids=[group])


def mixed_groups(ask: Asker) -> None:
    topic, group = ask.topic("t"), ask.name("g")
    new: Message = {"member_id": "new", "rebalance_timeout_ms": 60_000, "subscribed_topic_names": [topic], "topic_partitions": []}
    old = join(ask, "", joining(group, topic))["member_id"]
    assignment = struct.pack(f">hih{len(topic)}siii", 0, 1, len(topic), topic.encode(), 1, 0, -1)
    me: Message = {"group_id": group, "member_id": old, "generation_id": 1}
    sync(ask, "", assignments=[{"member_id": old, "assignment": assignment}], **me)
    ask("a classic group", "ConsumerGroupHeartbeat", group_id=group, **new)
    ask("a group of both protocols", "ListGroups", since=5, types_filter=["consumer"])
    ask("a group of both protocols", "Heartbeat", **me)
    ask("another protocol type in a group of both", "JoinGroup", **joining(group, topic, protocol_type="connect"))
    join(ask, "", joining(ask.name("workers"), topic, protocol_type="connect"))
    ask("a group that is not of consumers", "ConsumerGroupHeartbeat", group_id=ask.name("workers"), **new)
    delete_offset(ask, "a group that is not of consumers", ask.name("workers"), topic)


SCRIPTS = [offsets, classic_groups, static_members, new_groups, mixed_groups]
