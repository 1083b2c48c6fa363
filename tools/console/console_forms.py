"""Steps that show the rules of all forms and dialogs."""

from console_broker import Broker
from console_browser import Browser
from selenium.webdriver.common.keys import Keys

# Counts the page's POST requests in `posts`, and holds them back until `gate` is resolved.
WATCH = """window.realFetch ??= fetch
    window.posts = 0
    window.gate = null
    window.fetch = async (url, options) => {
        if (options.method === "POST") {
            posts += 1
            await gate
        }
        return realFetch(url, options)
    }"""


def second_click(page: Browser, text: str) -> None:
    """Sends the second click of a double click. It comes late here, so that the broker has always answered the first."""
    page.until(lambda: page.find(text), f"there is no {text!r} to click")
    box = page.script("arguments[0].scrollIntoView(); return arguments[0].getBoundingClientRect()", page.find(text))
    for kind in ["mousePressed", "mouseReleased"]:
        click = {"type": kind, "x": box["x"] + 10, "y": box["y"] + 10, "button": "left", "clickCount": 2}
        page.driver.execute_cdp_cmd("Input.dispatchMouseEvent", click)


def double_click(page: Browser, broker: Broker) -> None:
    """Neither a double click nor a second Enter sends twice, or answers a question."""
    broker.topic("once", [])
    page.go("topics/once/produce", "once")
    page.script(WATCH)
    page.write({"Message": "one"})
    page.button("Produce")
    page.sees("The message is on disk.")
    second_click(page, "Produce")
    page.control("Key").send_keys(Keys.ENTER)
    assert (page.script("return posts"), broker.lag("once")) == (1, 1)

    page.button("Overview")
    page.labelled("Move the default group")
    page.button("Count the messages")
    second_click(page, "Move")
    assert page.script("return posts") == 2, "a double click has confirmed the move"
    page.button("Cancel")


def dialogs(page: Browser, broker: Broker) -> None:
    """A dialog ends with its page, also one that still waits for its numbers."""
    broker.topic("left", [])
    page.go("topics/left/settings", "left")
    page.button("Delete the topic…")
    page.sees("Delete left?")
    page.go("users", "Users")
    page.until(lambda: not page.texts("dialog"), "the dialog stays")

    page.go("topics/left/settings", "left")
    page.script(WATCH)
    page.script("gate = new Promise((resolve) => (window.release = resolve)); window.purge = arguments[0]", page.find("Purge the messages…"))
    page.button("Purge the messages…")
    page.go("users", "Users")
    assert page.script("release(); return posts === 1 && purge.disabled"), "the button does not wait for the count"
    page.until(lambda: page.script("return !purge.disabled"), "the count does not arrive")
    assert not page.texts("dialog"), "a dialog has opened on another page"
