"""Steps that measure what the console costs."""

import os
import pathlib
import time

from console_broker import Broker
from console_browser import Browser


def many_topics(page: Browser, broker: Broker) -> None:
    """Shows 1,000 topics. Prints the longest task of the page while it scrolls and updates."""
    for number in range(1000):
        broker.request("POST", "/v1/topics", {"name": f"many-{number:04}", "partitions": 1})
    page.go("", "Topics")
    rows = "return document.querySelectorAll('.topics tbody tr').length"
    page.until(lambda: page.script(rows) > 1000, "the page does not list all topics")
    plots = "return document.querySelectorAll('.topics .plot').length"
    page.until(lambda: page.script(plots), "the page has no plots")
    assert page.script(plots) < 1000, "only rows that came into view should have plots"
    page.script("""window.longest = 0
        new PerformanceObserver((tasks) => tasks.getEntries().forEach((task) => (longest = Math.max(longest, task.duration))))
            .observe({ type: "longtask" })""")
    for _ in range(40):
        page.script("scrollBy(0, 1200)")
        time.sleep(0.15)
    longest = page.script("return longest")
    print(f"console: the longest task with 1,000 topics took {f'{longest:.0f}' if longest else 'less than 50'} ms")


def unwatched(broker: Broker) -> None:
    """Measures the processor time of the broker while no page is open, over one period of its samples."""

    def seconds() -> float:
        assert broker.child
        fields = pathlib.Path(f"/proc/{broker.child.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    before = seconds()
    time.sleep(30)
    share = (seconds() - before) / 30
    print(f"console: unwatched, the broker uses {share:.2%} of a core")
    assert share < 0.01
