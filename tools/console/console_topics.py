"""Steps that create, change and delete topics."""

from console_broker import Broker
from console_browser import Browser
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.remote.webelement import WebElement


def topics(page: Browser, broker: Broker) -> None:
    for name in ["jobs-dead", "jobs"]:
        page.button("New topic")
        page.write({"Name": name})
        if name == "jobs":
            page.write({"Dead-letter topic": "jobs-dead", "Deliveries until then": "3"})
            page.picture("new-topic")
        page.button("Create")
        page.sees(f"The topic {name} is created.")
        page.click(".brand")
        page.sees("Sort by name")
    assert broker.request("GET", "/v1/topics/jobs")["dead_letter"] == "jobs-dead"


def one_topic(page: Browser, broker: Broker) -> None:
    broker.request("PUT", "/v1/topics/jobs/groups/billing", {"start": "earliest"})
    broker.request("POST", "/v1/topics", {"name": "archive", "parent": "jobs", "fanout_delay_ms": 60000})
    page.go("topics/jobs", "jobs")
    page.sees("billing")
    page.sees("1 minute")
    page.picture("topic")
    page.button("Settings")
    page.write({"Partitions": "5"})
    page.button("More settings")
    page.write({"JSON Schema": '{"maximum": 9223372036854775807}'})
    page.picture("settings")
    page.write({"Bytes on disk": "1000000"})
    page.button("Save")
    page.sees("The settings are changed.")
    changed = broker.request("GET", "/v1/topics/jobs")
    assert (changed["partitions"], changed["max_bytes"]) == (5, 1000000), changed
    assert changed["schema"] == {"maximum": 9223372036854775807}, changed


def schema(page: Browser, broker: Broker) -> None:
    """Removes a schema, and sets another in the same form."""
    broker.topic("typed", [], schema={"type": "object"})
    page.go("topics/typed/settings", "typed")
    page.button("More settings")
    page.write({"JSON Schema": ""})
    page.button("Save")
    page.sees("Remove the schema of typed?")
    assert broker.request("GET", "/v1/topics/typed")["schema_version"] == 1, "the schema is gone before the answer"
    page.button("Remove")
    page.until(lambda: not page.texts("dialog"), "the question stays")
    assert broker.request("GET", "/v1/topics/typed")["schema_version"] == 0

    page.write({"JSON Schema": '{"type": "string"}'})
    page.button("Save")
    page.until(lambda: broker.request("GET", "/v1/topics/typed")["schema"] == {"type": "string"}, "the new schema is not set")


def compacted(page: Browser, broker: Broker) -> None:
    """No number of a compacted topic claims removed messages, and a key can be deleted."""
    broker.topic("prices", [{"key": f"key-{number % 220}", "payload": number} for number in range(20000)], compaction="latest")
    broker.request("POST", "/v1/topics/prices/compact")
    page.go("topics/prices", "prices")
    page.until(lambda: "latest" in page.fact("Compacted") and page.row("Partition 0")[0] == "220", "the topic is not marked")
    page.picture("compacted")
    page.button("Settings")
    page.button("Purge the messages…")
    page.sees("This deletes 220 messages")
    page.button("Cancel")
    page.button("Messages")
    page.sees("50 messages shown")
    page.write({"Containing": "key-219"})
    page.button("Show")
    page.sees("1 message of the 220 looked at")

    page.go("topics/prices/produce", "prices")
    page.write({"Key": "key-219"})
    page.control("Delete the key").click()
    page.picture("tombstone")
    page.button("Produce")
    page.sees("The tombstone is on disk.")
    last = broker.request("GET", "/v1/topics/prices/consume?partition=0&offset=20000")
    assert (last["key"], last["payload_type"]) == ("key-219", "null"), last
    page.button("Messages")
    page.until(lambda: page.texts(".preview")[0] == "tombstone", "the tombstone is not shown")


def health(page: Browser, broker: Broker) -> None:
    page.go("topics/jobs-dead/settings", "jobs-dead")
    page.button("Delete the topic…")
    page.sees("It gets the dead letters of jobs.")
    page.picture("delete-topic")
    page.write({"Type jobs-dead to confirm": "jobs-dead"})
    page.click("dialog .danger")
    page.sees("The topic jobs-dead is deleted.")
    page.until(lambda: "1 to repair" in page.text(), "the page does not say that something is wrong")
    page.click("#health")
    page.sees("Create that topic again")
    page.picture("health")


def deleted_elsewhere(page: Browser, broker: Broker) -> None:
    """No page of a deleted topic keeps its tables or its buttons. They return with a topic of that name."""
    for tab, text in [("", "Partition 0"), ("/messages", "1 message shown"), ("/produce", "Key"), ("/settings", "Delete the topic…")]:
        broker.topic("passing", [{"payload": 1}])
        page.go(f"topics/passing{tab}", "passing")
        page.sees(text)
        broker.request("DELETE", "/v1/topics/passing")
        page.update()
        page.sees("there is no topic passing")
        assert page.texts("main :is(a, button, table, input)") == [], f"the page {tab} stays"
    page.picture("deleted")
    broker.topic("passing", [])
    page.update()
    page.sees("Delete the topic…")
    page.check(expected="topics/passing")


def key_hash(page: Browser, broker: Broker) -> None:
    broker.topic("hashed", [{"key": f"key-{number}", "payload": 1} for number in range(20)], partitions=4)
    page.go("topics/hashed", "hashed")
    page.until(lambda: page.fact("Key hash") == "murmur2, as in Java", "the hash is not shown")


def keyboard(page: Browser, broker: Broker) -> None:
    """Creates a topic without a pointer."""
    page.go("", "Topics")

    def tab_to(text: str) -> WebElement:
        for _ in range(60):
            focused = page.driver.switch_to.active_element
            if text in (focused.text, focused.get_attribute("name")):
                return focused
            focused.send_keys(Keys.TAB)
        raise AssertionError(f"the Tab key does not lead to {text}")

    tab_to("Skip to the content").send_keys(Keys.ENTER)
    assert page.driver.switch_to.active_element.get_attribute("id") == "main"
    tab_to("New topic").send_keys(Keys.ENTER)
    page.until(lambda: page.driver.switch_to.active_element.text == "New topic", "the focus does not follow to the new page")
    tab_to("name").send_keys("by-hand", Keys.ENTER)
    page.sees("The topic by-hand is created.")
