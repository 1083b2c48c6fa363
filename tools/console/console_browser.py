"""Chromium, and what a user does in it. Each action waits until the page allows it."""

import base64
import contextlib
import json
import os
import pathlib
import shutil
from collections.abc import Callable, Iterator
from typing import Any

from console_broker import ADMIN, PASSWORD
from selenium import webdriver
from selenium.common.exceptions import TimeoutException
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.ui import Select, WebDriverWait

SHOTS = os.environ.get("SHOTS")
DESKTOP, TELEPHONE = (1280, 900), (390, 844)
# If the page treated data as HTML, this would run and be reported as a violation.
HOSTILE = '<img src=x onerror="alert(1)">'


class Browser:
    """A browser that shows the console at `url`."""

    def __init__(self, url: str, *more_flags: str) -> None:
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium") or ""
        flags = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update disable-sync"
        for flag in [*flags.split(), "window-size=1280,900", *more_flags] + (["no-sandbox"] if os.geteuid() == 0 else []):
            options.add_argument(f"--{flag}")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        self.url = url
        self.servers = [url]
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))

    def close(self) -> None:
        self.driver.quit()

    @contextlib.contextmanager
    def at(self, url: str, expected: str) -> Iterator[None]:
        """Shows the console of another server for a while. `expected` is as in `check`."""
        self.url = url
        self.servers.append(url)
        self.driver.get(f"{self.url}/console")
        yield
        self.driver.get("about:blank")
        self.check(expected)
        self.url = self.servers[0]
        self.go("", "Topics")

    def script(self, source: str, *arguments: object) -> Any:
        return self.driver.execute_script(source, *arguments)

    def until(self, works: Callable[[], object], what: str) -> None:
        """Waits until `works` returns something true."""
        try:
            WebDriverWait(self.driver, 60, 0.05, [Exception]).until(lambda _: works())
        except TimeoutException:
            raise SystemExit(f"console: {what}. {self.driver.current_url} says:\n{self.text()[:2000]}\n{self.problems()}") from None

    def act(self, action: Callable[[], object], what: str) -> None:
        """Tries `action` until it raises nothing. The page can change in any moment."""
        self.until(lambda: action() or True, what)

    def text(self) -> str:
        return self.driver.find_element(By.TAG_NAME, "body").text

    def texts(self, selector: str) -> list[str]:
        """Returns the text of each element, whether it is visible or not."""
        return list(self.script("return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)", selector))

    def sees(self, text: str) -> None:
        self.until(lambda: text in self.text(), f"the page does not show {text!r}")

    def go(self, address: str, heading: str) -> None:
        # The pages of a topic have the same heading.
        self.script("if (location.hash !== arguments[0]) document.querySelector('h1')?.remove()", f"#/{address}")
        self.driver.get(f"{self.url}/console/#/{address}")
        self.until(lambda: self.texts("h1") == [heading], f"#/{address} has no heading {heading!r}")

    def sign_in(self, user: str = ADMIN, password: str = PASSWORD) -> None:
        self.write({"User": user, "Password": password})
        self.button("Sign in")
        self.until(lambda: self.texts("h1") not in ([], ["Sign in"]), f"{user} cannot sign in")

    def find(self, text: str) -> WebElement:
        """Returns the last visible button or link with this text."""
        xpath = " | ".join(f"//{tag}[normalize-space()='{text}']" for tag in ["button", "a", "summary"])
        return next(one for one in reversed(self.driver.find_elements(By.XPATH, xpath)) if one.is_displayed() and one.is_enabled())

    def button(self, text: str) -> None:
        self.act(lambda: self.find(text).click(), f"there is no {text!r} to click")

    def click(self, selector: str) -> None:
        self.act(lambda: self.driver.find_element(By.CSS_SELECTOR, selector).click(), f"there is no {selector} to click")

    def labelled(self, label: str) -> None:
        self.click(f"button[aria-label='{label}']")

    def control(self, label: str) -> WebElement:
        return self.driver.find_element(By.XPATH, f"//*[@id=(//label[normalize-space()='{label}']/@for)]")

    def write(self, values: dict[str, str]) -> None:
        """Fills in fields by their labels."""

        def fill() -> None:
            for label, value in values.items():
                self.control(label).clear()
                self.control(label).send_keys(value)

        self.act(fill, f"one of the fields {list(values)} is missing")

    def choose(self, label: str, option: str) -> None:
        self.act(lambda: Select(self.control(label)).select_by_visible_text(option), f"{label!r} has no option {option!r}")

    def found(self, xpath: str) -> list[str]:
        """Returns the visible texts in one go, so that no update of the page comes between them."""
        source = """const found = document.evaluate(arguments[0], document, null, XPathResult.ORDERED_NODE_SNAPSHOT_TYPE)
            return Array.from({ length: found.snapshotLength }, (_, index) => found.snapshotItem(index).innerText.trim())"""
        return list(self.script(source, xpath))

    def row(self, name: str) -> list[str]:
        """Returns the cells of the table row with this name."""
        return self.found(f"//tr[th[normalize-space()='{name}']]/td")

    def fact(self, name: str) -> str:
        return self.found(f"//dt[normalize-space()='{name}']/../dd")[0]

    def update(self) -> None:
        """Makes the page ask the broker now, as when the user comes back to its tab."""
        self.script("document.dispatchEvent(new Event('visibilitychange'))")

    def shows(self, holds: Callable[[], object], what: str) -> None:
        """Like `until`, and makes the page ask the broker before each look."""

        def look() -> object:
            self.update()
            return holds()

        self.until(look, what)

    @contextlib.contextmanager
    def without_timers(self) -> Iterator[None]:
        """A page that is opened in here shows a change only if it follows the change itself."""
        self.script("window.realTimeout = setTimeout; window.setTimeout = () => 0")
        yield
        self.script("window.setTimeout = realTimeout")

    def problems(self) -> list[str]:
        """Returns what the browser complained about, and requests to other hosts, since the last call."""
        found = [entry["message"] for entry in self.log("browser") if entry["level"] in ("SEVERE", "WARNING")]
        for entry in self.log("performance"):
            event = json.loads(entry["message"])["message"]
            if event["method"] == "Network.requestWillBeSent":
                target = event["params"]["request"]["url"]
                # Chromium has the icon of a field for a time in such a URL.
                if not target.startswith((*(f"{url}/" for url in self.servers), "data:image/svg+xml")):
                    found.append(f"a request to {target}")
                if PASSWORD in target:
                    found.append("a password in a URL")
        return found

    def log(self, kind: str) -> Any:
        return self.driver.get_log(kind)  # type: ignore[no-untyped-call]

    def check(self, expected: str | None = None) -> None:
        """Fails on any problem without the text `expected`. Chromium reports each refused request as an error."""
        unwanted = [problem for problem in self.problems() if expected is None or expected not in problem]
        assert not unwanted, unwanted

    def picture(self, name: str) -> None:
        """Looks at the page on a large screen in light and dark, and on a telephone."""
        for kind, size, scheme in [("light", DESKTOP, "light"), ("dark", DESKTOP, "dark"), ("telephone", TELEPHONE, "light")]:
            width, height = size
            screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": size == TELEPHONE}
            self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
            self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
            needed = self.script("return document.documentElement.scrollWidth")
            assert needed <= width, f"{name}, {kind}: the page needs {needed} px"
            color = self.script("return getComputedStyle(document.body).backgroundColor")
            is_dark = sum(int(part) for part in color.strip("rgb()").split(",")[:3]) < 200
            assert is_dark == (scheme == "dark"), f"{name}, {kind}: the page is {color}"
            if SHOTS:
                shot = self.driver.execute_cdp_cmd("Page.captureScreenshot", {"captureBeyondViewport": False})
                pathlib.Path(SHOTS, f"{name}-{kind}.png").write_bytes(base64.b64decode(shot["data"]))
        self.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
