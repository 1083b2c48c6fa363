"""Clicks through the web console in Chromium. Fails if a step does not work, if the browser reports an error or a violation of
the Content-Security-Policy, or if the page asks another host for anything.

Run it with .ci/console. The arguments are the broker's address, its admin, the admin's password, its process id, its address
for Kafka's clients, and the program.
"""

import base64
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time
import urllib.request

import confluent_kafka
from selenium import webdriver
from selenium.common.exceptions import TimeoutException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select, WebDriverWait

URL, ADMIN, PASSWORD, PID, KAFKA, NARAD = sys.argv[1:]
SHOTS = os.environ.get("SHOTS")
DESKTOP, TELEPHONE = (1280, 900), (390, 844)
# If the page treated data as HTML, this would run and be reported as a violation.
HOSTILE = '<img src=x onerror="alert(1)">'


def start():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    flags = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update disable-sync"
    for flag in flags.split() + (["no-sandbox"] if os.geteuid() == 0 else []):
        options.add_argument(f"--{flag}")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    return webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))


def request(method, path, body=None):
    """Sends a request as another client would."""
    credentials = base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    asked = urllib.request.Request(URL + path, data, {"Authorization": f"Basic {credentials}"}, method=method)
    with urllib.request.urlopen(asked, timeout=20) as answer:
        return json.loads(answer.read() or "null")


def until(works, what):
    """Waits until `works` returns something true, and returns it."""
    try:
        return WebDriverWait(browser, 20, 0.05, [Exception]).until(lambda _: works())
    except TimeoutException:
        raise SystemExit(f"console: {what}. {browser.current_url} says:\n{page()}\n{problems()}") from None


def page():
    return browser.find_element(By.TAG_NAME, "body").text


def sees(text):
    until(lambda: text in page(), f"the page does not show {text!r}")


def go(address, heading):
    browser.get(f"{URL}/console/#/{address}")
    until(lambda: browser.find_element(By.TAG_NAME, "h1").text == heading, f"#/{address} has no heading {heading!r}")


def button(text):
    """Clicks a button or a link. Tries again if the page changes in that moment."""
    xpath = f"//button[normalize-space()='{text}'] | //a[normalize-space()='{text}'] | //summary[normalize-space()='{text}']"

    def click():
        next(one for one in reversed(browser.find_elements(By.XPATH, xpath)) if one.is_displayed()).click()
        return True

    until(click, f"there is no {text!r} to click")


def control(label):
    return browser.find_element(By.XPATH, f"//*[@id=(//label[normalize-space()='{label}']/@for)]")


def write(values):
    """Fills in fields by their labels."""
    for label, value in values.items():
        def fill():
            control(label).clear()
            control(label).send_keys(value)
            return True

        until(fill, f"there is no field {label!r}")


def problems():
    """Returns what the browser complained about, and requests to other hosts, since the last call."""
    found = [entry["message"] for entry in browser.get_log("browser") if entry["level"] in ("SEVERE", "WARNING")]
    for entry in browser.get_log("performance"):
        event = json.loads(entry["message"])["message"]
        if event["method"] == "Network.requestWillBeSent":
            target = event["params"]["request"]["url"]
            # Chromium has the icon of a field for a time in such a URL.
            if not target.startswith((URL + "/", "data:image/svg+xml")):
                found.append(f"a request to {target}")
            if PASSWORD in target:
                found.append("a password in a URL")
    return found


def picture(name):
    """Looks at the page on a large screen in light and dark, and on a telephone."""
    for kind, size, scheme in [("light", DESKTOP, "light"), ("dark", DESKTOP, "dark"), ("telephone", TELEPHONE, "light")]:
        width, height = size
        screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": size == TELEPHONE}
        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
        needed = browser.execute_script("return document.documentElement.scrollWidth")
        assert needed <= width, f"{name}, {kind}: the page needs {needed} px"
        color = browser.execute_script("return getComputedStyle(document.body).backgroundColor")
        is_dark = sum(int(part) for part in color.strip("rgb()").split(",")[:3]) < 200
        assert is_dark == (scheme == "dark"), f"{name}, {kind}: the page is {color}"
        if SHOTS:
            shot = browser.execute_cdp_cmd("Page.captureScreenshot", {"captureBeyondViewport": False})
            pathlib.Path(SHOTS, f"{name}-{kind}.png").write_bytes(base64.b64decode(shot["data"]))
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def sign_in():
    browser.get(f"{URL}/console")
    write({"User": ADMIN, "Password": "wrong"})
    button("Sign in")
    sees("the password is wrong")
    picture("sign-in")
    # Chromium reports each 401 as an error. Here they are expected.
    unwanted = [problem for problem in problems() if "401" not in problem]
    assert not unwanted, unwanted
    write({"Password": PASSWORD})
    button("Sign in")
    sees("There are no topics yet.")
    picture("empty")


def topics():
    for name in ["jobs-dead", "jobs"]:
        button("New topic")
        write({"Name": name})
        if name == "jobs":
            write({"Dead-letter topic": "jobs-dead", "Deliveries until then": "3"})
            picture("new-topic")
        button("Create")
        sees(f"The topic {name} is created.")
        browser.find_element(By.CLASS_NAME, "brand").click()
        sees("Sort by name")
    assert request("GET", "/v1/topics/jobs")["dead_letter"] == "jobs-dead"


def messages():
    go("topics/jobs/produce", "jobs")
    write({"Message": HOSTILE, "Key": "first"})
    button("More")
    write({"Headers": "language: en"})
    picture("produce")
    button("Produce")
    sees("The message is on disk.")
    letters = [{"payload": {"job": number, "large": 12345678901234567890}, "key": f"key-{number}"} for number in range(120)]
    request("POST", "/v1/topics/jobs/produce/batch", {"messages": letters})
    request("POST", "/v1/topics/jobs/produce", b"\x00\xff\xfe")
    until(lambda: total("jobs") == 122, "the messages do not reach their partitions")

    go("topics/jobs/messages", "jobs")
    sees("50 messages")
    button("Show more")
    sees("100 messages")
    write({"Containing": "onerror"})
    button("Show")
    sees("1 message of the 122 looked at")
    browser.find_element(By.CSS_SELECTOR, ".message summary").click()
    sees("language")
    sees(HOSTILE)
    write({"Containing": "job\":77,"})
    button("Show")
    sees("key-77")
    browser.find_element(By.CSS_SELECTOR, ".message summary").click()
    sees("12345678901234567890")
    picture("messages")
    assert request("GET", "/v1/topics/jobs")["partition_stats"][0]["consumer_offset"] == 0, "a message was taken"


def dead_letters():
    taken = request("GET", "/v1/topics/jobs/consume?wait=5s")
    request("POST", f"/v1/topics/jobs/ack?receipt_handle={taken['receipt_handle']}&reject=true&reason=broken")
    until(lambda: request("GET", "/v1/topics/jobs-dead/consume?partition=0&offset=0&max=1")["messages"] or total("jobs-dead"), "no dead letter")
    go("topics/jobs-dead/messages", "jobs-dead")
    sees("This topic has dead letters")
    picture("dead-letters")
    button("Redrive")
    sees("1 dead letter moved.")
    until(lambda: total("jobs-dead") == 0, "the dead letter is still there")


def total(topic):
    return sum(partition["lag_messages"] for partition in request("GET", f"/v1/topics/{topic}")["partition_stats"])


def one_topic():
    request("PUT", "/v1/topics/jobs/groups/billing", {"start": "earliest"})
    request("POST", "/v1/topics", {"name": "archive", "parent": "jobs", "fanout_delay_ms": 60000})
    go("topics/jobs", "jobs")
    sees("billing")
    sees("1 minute")
    picture("topic")
    button("Settings")
    write({"Partitions": "5"})
    button("More settings")
    write({"JSON Schema": '{"maximum": 9223372036854775807}'})
    picture("settings")
    write({"Bytes on disk": "1000000"})
    button("Save")
    sees("The settings are changed.")
    changed = request("GET", "/v1/topics/jobs")
    assert (changed["partitions"], changed["max_bytes"]) == (5, 1000000), changed
    assert changed["schema"] == {"maximum": 9223372036854775807}, changed


def row(name: str) -> list[str]:
    """Returns the cells of the table row with this name."""
    return [cell.text for cell in browser.find_elements(By.XPATH, f"//tr[th[normalize-space()='{name}']]/td")]


def labelled(label: str) -> None:
    until(lambda: browser.find_element(By.CSS_SELECTOR, f"button[aria-label='{label}']").click() or True, f"there is no {label!r}")


def seek_and_purge() -> None:
    request("POST", "/v1/topics", {"name": "events", "partitions": 1, "visibility_timeout_ms": 600000})
    request("POST", "/v1/topics/events/produce/batch", {"messages": [{"payload": number} for number in range(20)]})
    request("PUT", "/v1/topics/events/groups/mail", {"start": "earliest"})
    request("POST", "/v1/topics/events/seek", {"group": "mail", "partition": 0, "offset": 15})
    request("GET", "/v1/topics/events/consume?group=mail&max=2&wait=5s")
    go("topics/events", "events")
    until(lambda: row("mail")[:2] == ["5", "2"] and row("default group")[:3] == ["20", "0", "never"], "the groups are wrong")
    sees("Lag of the slowest group")
    sees("Lag of mail")
    until(lambda: row("Partition 0")[:3] == ["20", "5", "2"], "the partition has other numbers")
    picture("groups")
    labelled("Show the partitions of the default group")
    sees("Lag of the default group")
    until(lambda: row("Partition 0")[:3] == ["20", "20", "0"], "the partition has other numbers")

    labelled("Move the group mail")
    Select(control("Move to")).select_by_visible_text("an offset")
    write({"Offset": "3"})
    button("Count the messages")
    sees("An offset belongs to one partition.")
    Select(control("Partition")).select_by_visible_text("0")
    picture("seek")
    button("Count the messages")
    sees("It skips 0 messages and gets 12 messages again. This ends 2 leases.")
    assert request("GET", "/v1/topics/events/groups")["groups"][0]["lag_messages"] == 5, "the count has moved the group"
    picture("seek-asks")
    button("Move")
    until(lambda: row("mail")[:2] == ["17", "0"], "the group is not moved")
    labelled("Move the default group")
    Select(control("Move to")).select_by_visible_text("a time")
    browser.execute_script("arguments[0].value = '2100-01-01T00:00'", control("Time"))
    button("Count the messages")
    sees("It skips 20 messages")
    button("Cancel")
    assert total("events") == 20, "a move that was cancelled is made"

    go("topics/events/settings", "events")
    button("Purge the messages…")
    sees("This deletes 20 messages")
    write({"Type events to confirm": "events"})
    picture("purge")
    button("Purge")
    sees("20 messages deleted.")
    assert total("events") == 0
    request("DELETE", "/v1/topics/events")


def seek_by_command(group: str) -> subprocess.CompletedProcess[str]:
    env = {"NARAD_ADDR": URL.removeprefix("http://"), "NARAD_USER": ADMIN, "NARAD_PASS": PASSWORD}
    command = [NARAD, "topic", "seek", "orders", "--group", group, "--to", "latest"]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)


def kafka_group() -> None:
    """Shows a group of two consumers. When they have left, the page moves it, and then the command line."""
    request("POST", "/v1/topics", {"name": "orders", "partitions": 2})
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": ADMIN, "sasl.password": PASSWORD}
    settings = {"bootstrap.servers": KAFKA, **login}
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

    until(lambda: all([has_one_partition(member) for member in members.values()]), "the members do not share the partitions")
    partitions = {name: member.assignment()[0].partition for name, member in members.items()}
    for name, offset in [("packer", 7), (HOSTILE, 2)]:
        members[name].commit(offsets=[confluent_kafka.TopicPartition("orders", partitions[name], offset)], asynchronous=False)
    go("topics/orders", "orders")
    until(lambda: row("kafka:shipping")[:2] == ["11", "2"], "the group has another lag, or other members")
    for name, lag in [("packer", "3"), (HOSTILE, "8")]:
        until(lambda: row(name) == ["kafka:shipping", "127.0.0.1", str(partitions[name]), lag], f"the member {name} is wrong")
    assert "Move" not in row("kafka:shipping")[-1], "a group with members can be moved"
    picture("kafka-group")
    assert "stop them first" in seek_by_command("kafka:shipping").stderr

    for member in members.values():
        member.close()
    labelled("Move the group kafka:shipping")
    Select(control("Move to")).select_by_visible_text("the start")
    button("Count the messages")
    sees("It skips 0 messages and gets 9 messages again.")
    button("Move")
    until(lambda: row("kafka:shipping")[:2] == ["20", "0"], "the group is not moved")
    reader = confluent_kafka.Consumer(settings)

    def committed() -> list[int]:
        return [one.offset for one in reader.committed([confluent_kafka.TopicPartition("orders", index) for index in range(2)], 20)]

    assert committed() == [0, 0]
    hint = seek_by_command("shipping").stderr
    moved = seek_by_command(hint.partition("; use --group ")[2].partition(" ")[0])
    assert "20 messages to skip" in moved.stdout, (hint, moved)
    assert committed() == [10, 10]
    reader.close()
    request("DELETE", "/v1/topics/orders")


def health():
    go("topics/jobs-dead/settings", "jobs-dead")
    button("Delete the topic…")
    browser.find_element(By.NAME, "word").send_keys("jobs-dead")
    browser.find_element(By.CSS_SELECTOR, "dialog .danger").click()
    sees("The topic jobs-dead is deleted.")
    until(lambda: "1 to repair" in page(), "the page does not say that something is wrong")
    browser.find_element(By.ID, "health").click()
    sees("Create that topic again")
    picture("health")


def users():
    button("Users")
    button("New user")
    write({"Name": "ann", "Password": "first password", "Produce to": "jobs, eu-*"})
    picture("users")
    button("Create")
    sees("The user ann is created.")
    button("ann")
    write({"Consume from": "jobs"})
    button("Save the grants")
    sees("The grants are changed.")
    write({"Topics": "20"})
    button("Save the limits")
    sees("The limits are changed.")
    assert request("GET", "/v1/users/ann")["limits"] == {"max_topics": 20}
    write({"New password": "second password"})
    button("Change the password")
    sees("The password is changed.")
    write({"What it is for": "nightly build"})
    button("Create a token")
    sees("Copy it now.")
    assert control("The new token").get_attribute("value").startswith("narad_")
    picture("user")
    assert request("GET", "/v1/users/ann")["grants"] == [
        {"action": "produce", "patterns": ["jobs", "eu-*"]}, {"action": "consume", "patterns": ["jobs"]}]
    button("Delete the user…")
    browser.find_element(By.CSS_SELECTOR, "dialog .danger").click()
    sees("The user ann is deleted.")


def token():
    """Signs in with a token of a user that sees only some topics."""
    grants = [{"action": "consume", "patterns": ["jobs"]}]
    request("POST", "/v1/users", {"username": "bob", "password": "a password", "grants": grants})
    request("POST", "/v1/topics", {"name": "secret"})
    token = request("POST", "/v1/users/bob/tokens", {})["token"]
    button("Sign out")
    button("Use a token")
    write({"Token": token})
    button("Sign in with the token")
    sees("1 topic")
    assert "secret" not in page()
    button("Users")
    sees("Only admins see the users.")
    # Chromium reports the 403 as an error. Here it is expected.
    unwanted = [problem for problem in problems() if "403" not in problem]
    assert not unwanted, unwanted


def keyboard():
    """Creates a topic without a pointer."""
    go("", "Topics")

    def tab_to(text):
        for _ in range(60):
            focused = browser.switch_to.active_element
            if text in (focused.text, focused.get_attribute("name")):
                return focused
            focused.send_keys(Keys.TAB)
        raise AssertionError(f"the Tab key does not lead to {text}")

    tab_to("Skip to the content").send_keys(Keys.ENTER)
    assert browser.switch_to.active_element.get_attribute("id") == "main"
    tab_to("New topic").send_keys(Keys.ENTER)
    until(lambda: browser.switch_to.active_element.text == "New topic", "the focus does not follow to the new page")
    tab_to("name").send_keys("by-hand", Keys.ENTER)
    sees("The topic by-hand is created.")


def many_topics():
    """Shows 1,000 topics. Prints the longest task of the page while it scrolls and updates."""
    for number in range(1000):
        request("POST", "/v1/topics", {"name": f"many-{number:04}", "partitions": 1})
    go("", "Topics")
    rows = "return document.querySelectorAll('.topics tbody tr').length"
    until(lambda: browser.execute_script(rows) > 1000, "the page does not list all topics")
    browser.execute_script("""window.longest = 0
        new PerformanceObserver((tasks) => tasks.getEntries().forEach((task) => (longest = Math.max(longest, task.duration))))
            .observe({ type: "longtask" })""")
    for _ in range(40):
        browser.execute_script("scrollBy(0, 1200)")
        time.sleep(0.15)
    longest = browser.execute_script("return longest")
    print(f"console: the longest task with 1,000 topics took {f'{longest:.0f}' if longest else 'less than 50'} ms")
    plots = browser.execute_script("return document.querySelectorAll('.topics .plot').length")
    assert 0 < plots < 3 * 1000, f"{plots} plots: only rows that came into view should have some"


def unwatched():
    """Measures the processor time of the broker while no page is open, over one period of its samples."""
    def seconds():
        fields = pathlib.Path(f"/proc/{PID}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    before = seconds()
    time.sleep(30)
    share = (seconds() - before) / 30
    print(f"console: unwatched, the broker uses {share:.2%} of a core")
    assert share < 0.01


def sign_out():
    button("Sign out")
    sees("Password")
    assert browser.execute_script("return sessionStorage.length + localStorage.length + document.cookie.length") == 0


browser = start()
try:
    for _ in range(200):
        try:
            request("GET", "/readyz")
            break
        except OSError:
            time.sleep(0.1)
    for step in [sign_in, topics, messages, dead_letters, one_topic, seek_and_purge, kafka_group, health, users, keyboard, many_topics, token]:
        step()
        found = problems()
        assert not found, f"{step.__name__}: {found}"
        print(f"console: {step.__name__.replace('_', ' ')}: ok", flush=True)
    sign_out()
finally:
    browser.quit()
unwatched()
