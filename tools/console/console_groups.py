"""Steps that show, move and delete consumer groups."""

import subprocess

import confluent_kafka  # type: ignore[import-not-found]
from console_broker import ADMIN, PASSWORD, Broker
from console_browser import HOSTILE, Browser

# Flags each count in the broker's answers as an upper bound.
AS_BOUNDS = """window.exactFetch = fetch
    const flag = (_, value) => (value?.constructor === Object ? { ...value, lag_exact: false, messages_exact: false, exact: false } : value)
    window.fetch = async (...request) => {
        const answer = await exactFetch(...request)
        return new Response(JSON.stringify(JSON.parse(await answer.text(), flag)), answer)
    }"""


def seek_and_purge(page: Browser, broker: Broker) -> None:
    broker.request("POST", "/v1/topics", {"name": "events", "partitions": 1, "visibility_timeout_ms": 600000})
    broker.request("POST", "/v1/topics/events/produce/batch", {"messages": [{"payload": number} for number in range(20)]})
    broker.request("PUT", "/v1/topics/events/groups/mail", {"start": "earliest"})
    broker.request("POST", "/v1/topics/events/seek", {"group": "mail", "partition": 0, "offset": 15})
    broker.request("GET", "/v1/topics/events/consume?group=mail&max=2&wait=5s")
    page.go("topics/events", "events")
    page.until(lambda: page.row("mail")[:2] == ["5", "2"] and page.row("default group")[:3] == ["20", "0", "never"], "the groups are wrong")
    page.sees("Lag of the slowest group")
    page.sees("Lag of mail")
    page.until(lambda: page.row("Partition 0")[:3] == ["20", "5", "2"], "the partition has other numbers")
    page.picture("groups")
    page.labelled("Show the partitions of the default group")
    page.sees("Lag of the default group")
    page.until(lambda: page.row("Partition 0")[:3] == ["20", "20", "0"], "the partition has other numbers")

    page.labelled("Move the group mail")
    page.choose("Move to", "an offset")
    page.write({"Offset": "3"})
    page.button("Count the messages")
    page.sees("An offset belongs to one partition.")
    page.choose("Partition", "0")
    page.picture("seek")
    page.button("Count the messages")
    page.sees("It skips 0 messages and gets 12 messages again. This ends 2 leases.")
    assert broker.request("GET", "/v1/topics/events/groups")["groups"][0]["lag_messages"] == 5, "the count has moved the group"
    page.picture("seek-asks")
    page.button("Move")
    page.until(lambda: page.row("mail")[:2] == ["17", "0"], "the group is not moved")
    page.labelled("Move the default group")
    page.choose("Move to", "a time")
    page.script("arguments[0].value = '2100-01-01T00:00'", page.control("Time"))
    page.button("Count the messages")
    page.sees("It skips 20 messages")
    page.button("Cancel")
    assert broker.lag("events") == 20, "a move that was cancelled is made"

    page.go("topics/events/settings", "events")
    page.button("Purge the messages…")
    page.sees("This deletes 20 messages")
    page.write({"Type events to confirm": "events"})
    page.picture("purge")
    page.button("Purge")
    page.sees("Deleted 20 messages.")
    assert broker.lag("events") == 0


def upper_bounds(page: Browser, broker: Broker) -> None:
    """Each number that the broker flags as an upper bound is marked. Real ones need far more messages, so the step sets the flags."""
    broker.topic("vast", [{"payload": number} for number in range(7)])
    broker.request("PUT", "/v1/topics/vast/groups/mail", {"start": "earliest"})
    page.go("topics/vast", "vast")
    page.script(AS_BOUNDS)

    page.shows(lambda: page.row("Partition 0")[:2] == ["at most 7"] * 2 and page.texts("figure strong")[2] == "≤ 7", "the numbers are not marked")
    assert page.row("mail")[0] == page.row("default group")[0] == "at most 7"
    page.picture("upper-bounds")
    page.labelled("Move the group mail")
    page.choose("Move to", "the end")
    page.button("Count the messages")
    page.sees("It skips at most 7 messages and gets 0 messages again.")
    page.go("topics/vast/settings", "vast")
    page.button("Purge the messages…")
    page.sees("This deletes at most 7 messages")
    page.go("", "Topics")
    page.until(lambda: page.texts("tr:has(a[href$='/vast']) span")[2] == "≤ 7", "the list does not mark the lag")
    page.script("window.fetch = exactFetch")


def group_changes(page: Browser, broker: Broker) -> None:
    """The table follows a move and a deletion at once."""
    broker.topic("news", [{"payload": number} for number in range(5)])
    broker.request("PUT", "/v1/topics/news/groups/mail", {"start": "earliest"})

    with page.without_timers():
        page.go("topics/news", "news")
        page.labelled("Move the group mail")
        page.choose("Move to", "the end")
        page.button("Count the messages")
        page.button("Move")
        page.until(lambda: page.row("mail")[0] == "0", "the table does not show the move")
        page.labelled("Delete the group mail")
        page.click("dialog .danger")
        page.until(lambda: not page.row("mail"), "the table still has the group")
    # An update that was under way can ask for the deleted group.
    page.check(expected="news?group=mail")


def seek_by_command(broker: Broker, group: str) -> subprocess.CompletedProcess[str]:
    env = {"NARAD_ADDR": broker.addr, "NARAD_USER": ADMIN, "NARAD_PASS": PASSWORD}
    command = [broker.narad, "topic", "seek", "orders", "--group", group, "--to", "latest"]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)


def kafka_group(page: Browser, broker: Broker) -> None:
    """Shows a group of two consumers. When they have left, the page moves it, and then the command line."""
    broker.request("POST", "/v1/topics", {"name": "orders", "partitions": 2})
    settings = broker.kafka_login()
    producer = confluent_kafka.Producer(settings)
    for number in range(20):
        producer.produce("orders", str(number), partition=number % 2)
    assert producer.flush(20) == 0
    settings |= {"group.id": "shipping", "enable.auto.commit": False, "heartbeat.interval.ms": 200}
    members = {name: confluent_kafka.Consumer({**settings, "client.id": name}) for name in ["packer", HOSTILE]}
    for member in members.values():
        member.subscribe(["orders"])

    def has_one_partition(member: confluent_kafka.Consumer) -> bool:
        member.poll(0)
        return len(member.assignment()) == 1

    page.until(lambda: sum(map(has_one_partition, members.values())) == 2, "the members do not share the partitions")
    partitions = {name: member.assignment()[0].partition for name, member in members.items()}
    for name, offset in [("packer", 7), (HOSTILE, 2)]:
        members[name].commit(offsets=[confluent_kafka.TopicPartition("orders", partitions[name], offset)], asynchronous=False)
    page.go("topics/orders", "orders")
    page.until(lambda: page.row("kafka:shipping")[:2] == ["11", "2"], "the group has another lag, or other members")
    rows = {name: ["kafka:shipping", "127.0.0.1", str(partitions[name]), lag] for name, lag in [("packer", "3"), (HOSTILE, "8")]}
    page.until(lambda: {name: page.row(name) for name in rows} == rows, "the members are wrong")
    assert "Move" not in page.row("kafka:shipping")[-1], "a group with members can be moved"
    page.until(lambda: page.row(f"Partition {partitions[HOSTILE]}")[:3] == ["10", "8", "–"], "the partitions have another group's lag")
    page.picture("kafka-group")
    page.labelled("Show the partitions of the default group")
    page.until(lambda: page.row("Partition 0")[:3] == ["10", "10", "0"], "the default group is not shown")
    page.labelled("Show the partitions of the group kafka:shipping")
    page.sees("Lag of kafka:shipping")
    assert "stop them first" in seek_by_command(broker, "kafka:shipping").stderr

    for member in members.values():
        member.close()
    page.labelled("Move the group kafka:shipping")
    page.choose("Move to", "the start")
    page.button("Count the messages")
    page.sees("It skips 0 messages and gets 9 messages again.")
    page.button("Move")
    page.until(lambda: page.row("kafka:shipping")[:2] == ["20", "0"], "the group is not moved")
    reader = confluent_kafka.Consumer(settings)

    def committed() -> list[int]:
        return [one.offset for one in reader.committed([confluent_kafka.TopicPartition("orders", index) for index in range(2)], 20)]

    assert committed() == [0, 0]
    hint = seek_by_command(broker, "shipping").stderr
    moved = seek_by_command(broker, hint.partition("; use --group ")[2].partition(" ")[0])
    assert "20 messages to skip" in moved.stdout, (hint, moved)
    assert committed() == [10, 10]
    reader.close()
    page.button("Messages")
    page.click(".message summary")
    page.until(lambda: page.fact("Group kafka:shipping") == "committed", "the message does not show the commit")


def long_names(page: Browser, broker: Broker) -> None:
    """Long names leave each column its width, each row a limited height, and the page the width of the screen."""
    topic, group, header = "t" * 200, "g" * 200, "h" * 200
    broker.topic(topic, [{"payload": 1, "headers": {header: "v" * 5000}}])
    member = confluent_kafka.Consumer({**broker.kafka_login(), "group.id": group, "client.id": "c" * 2000})
    member.subscribe([topic])
    page.until(lambda: member.poll(0) or member.assignment(), "the member gets no partition")
    member.commit(offsets=[confluent_kafka.TopicPartition(topic, 0, 0)], asynchronous=False)
    boxes = "return [...document.querySelectorAll(arguments[0])].map((one) => [one.offsetWidth, one.offsetHeight])"

    page.go(f"topics/{topic}", topic)
    page.until(lambda: page.texts("caption").count("Members"), "the member is not shown")
    cells = page.script(boxes, "th, td")
    assert all(width > 100 and height < 300 for width, height in cells), cells
    page.picture("long-names")
    member.close()
    page.update()
    page.labelled(f"Delete the group kafka:{group}")
    assert page.script("const dialog = document.querySelector('dialog'); return dialog.scrollWidth <= dialog.clientWidth"), "the title is cut"
    page.button("Cancel")

    page.button("Messages")
    page.click(".message summary")
    page.until(lambda: header in page.texts("dt"), "the header is not shown")
    facts = page.script(boxes, "dt, dd")
    assert all(height < 300 for _, height in facts), facts
    page.picture("long-header")
