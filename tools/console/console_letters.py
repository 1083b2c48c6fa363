"""Steps that redrive dead letters."""

from console_broker import Broker
from console_browser import Browser

BANNER = "This topic has dead letters"


def dead_letters(page: Browser, broker: Broker) -> None:
    broker.topic("mails-dead", [])
    broker.topic("mails", [{"payload": number} for number in range(3)], dead_letter="mails-dead")
    broker.reject("mails")

    with page.without_timers():
        page.go("topics/mails-dead/messages", "mails-dead")
        page.sees(BANNER)
        page.button("Only some of them")
        page.write({"Reason contains": "error 0"})
        page.control("The default group").click()
        page.picture("dead-letters")
        page.button("Redrive…")
        page.sees('This moves up to 3 dead letters back: only those of the default group whose reason contains "error 0".')
        assert broker.lag("mails-dead") == 3, "the letters are moved before the answer"
        page.button("Redrive")
        page.sees("1 dead letter moved.")
        page.write({"Reason contains": ""})
        page.control("The default group").click()
        page.button("Redrive…")
        page.sees("This moves up to 2 dead letters back.")
        page.button("Redrive")
        page.sees("2 dead letters moved.")
        page.until(lambda: BANNER not in page.text(), "the banner stays")
    assert (broker.lag("mails-dead"), broker.lag("mails")) == (0, 3)


def redrive(page: Browser) -> None:
    page.button("Redrive…")
    page.button("Redrive")
    page.until(lambda: not page.texts("dialog"), "the question stays")


def banner(page: Browser, broker: Broker) -> None:
    """The banner shows while a letter waits, also one outside the list, and not for an ordinary message."""
    broker.topic("mixed-dead", [])
    broker.topic("mixed", [{"payload": number} for number in range(53)], dead_letter="mixed-dead")
    broker.reject("mixed")
    broker.request("POST", "/v1/topics/mixed-dead/produce", "ordinary")
    taken = broker.request("GET", "/v1/topics/mixed-dead/consume?max=100&wait=5s")["messages"]
    for one in taken:
        waits = one["payload"] in (0, "ordinary")
        broker.request("POST", f"/v1/topics/mixed-dead/ack?receipt_handle={one['receipt_handle']}{'&extend=0' if waits else ''}")

    page.go("topics/mixed-dead/messages", "mixed-dead")
    page.sees(BANNER)
    redrive(page)
    page.sees("1 dead letter moved.")
    page.until(lambda: BANNER not in page.text(), "the banner stays for an ordinary message")

    # The next letter lies behind the ordinary message.
    broker.reject("mixed")
    page.button("Show")
    page.sees(BANNER)
    redrive(page)
    page.until(lambda: BANNER not in page.text(), "the banner stays for an ordinary message")


def failed_redrive(page: Browser, broker: Broker) -> None:
    """A redrive says why each letter stays."""
    broker.topic("stuck-dead", [])
    for name in ["stuck-gone", "stuck-typed", "foreign"]:
        broker.topic(name, [{"payload": 1}], dead_letter="stuck-dead")
        broker.reject(name)
    broker.request("DELETE", "/v1/topics/stuck-gone")
    broker.request("PATCH", "/v1/topics/stuck-typed", {"schema": {"type": "string"}})
    grants = [{"action": action, "patterns": ["stuck-*"]} for action in ["consume", "produce"]]
    broker.request("POST", "/v1/users", {"username": "mender", "password": "a password", "grants": grants})
    page.button("Sign out")
    page.sign_in("mender", "a password")

    page.go("topics/stuck-dead/messages", "stuck-dead")
    redrive(page)

    page.sees("not moved to foreign: user mender has no grant to produce foreign")
    page.sees("not moved to stuck-gone: the topic does not exist")
    assert "schema" in page.found("//p[starts-with(., 'not moved to stuck-typed: ')]")[0]
    assert "None matches" not in page.text() and BANNER in page.text()
    page.picture("failed-redrive")
    page.button("Sign out")
    page.sign_in()
