"""Steps that sign in and out, and manage users."""

from console_broker import ADMIN, PASSWORD, Broker
from console_browser import Browser


def sign_in(page: Browser, broker: Broker) -> None:
    page.driver.get(f"{page.url}/console")
    page.write({"User": ADMIN, "Password": "wrong"})
    page.button("Sign in")
    page.sees("the password is wrong")
    page.picture("sign-in")
    page.check(expected="401")
    page.write({"Password": PASSWORD})
    page.button("Sign in")
    page.sees("There are no topics yet.")
    assert page.texts("#who") == [ADMIN]
    page.picture("empty")


def users(page: Browser, broker: Broker) -> None:
    page.button("Users")
    page.button("New user")
    page.write({"Name": "ann", "Password": "first password", "Produce to": "jobs, eu-*"})
    page.picture("users")
    page.button("Create")
    page.sees("The user ann is created.")
    page.button("ann")
    page.write({"Consume from": "jobs"})
    page.button("Save the grants")
    page.sees("The grants are changed.")
    page.write({"Topics": "20"})
    page.button("Save the limits")
    page.sees("The limits are changed.")
    assert broker.request("GET", "/v1/users/ann")["limits"] == {"max_topics": 20}
    page.write({"New password": "second password"})
    page.button("Change the password")
    page.sees("The password is changed.")
    page.write({"What it is for": "nightly build"})
    page.button("Create a token")
    page.sees("Copy it now.")
    assert str(page.control("The new token").get_attribute("value")).startswith("narad_")
    page.picture("user")
    page.labelled("Delete the token nightly build")
    page.click("dialog .danger")
    page.until(lambda: "Copy it now." not in page.text() and not page.row("nightly build"), "the deleted token is still shown")
    assert broker.request("GET", "/v1/users/ann")["grants"] == [
        {"action": "produce", "patterns": ["jobs", "eu-*"]}, {"action": "consume", "patterns": ["jobs"]}]
    page.button("Delete the user…")
    page.click("dialog .danger")
    page.sees("The user ann is deleted.")


def changed_elsewhere(page: Browser, broker: Broker) -> None:
    """A save undoes no change that was made since the page was opened."""
    path = "/v1/users/carl"
    broker.request("POST", "/v1/users", {"username": "carl", "password": "a password", "grants": [{"action": "produce", "patterns": ["pay"]}]})
    page.go("users/carl", "carl")
    broker.request("PUT", f"{path}/grants", {"grants": []})
    broker.request("PATCH", f"{path}/limits", {"max_bytes": 1000000})

    page.write({"Consume from": "news"})
    page.button("Save the grants")
    page.sees("the grants were changed elsewhere")
    assert "grants" not in broker.request("GET", path)
    page.picture("conflict")
    page.check(expected="409")
    # The second save builds on the first.
    for pattern in ["news", "sport"]:
        page.write({"Consume from": pattern})
        page.button("Save the grants")
        page.until(lambda: page.find("Save the grants"), "the save does not end")
        assert broker.request("GET", path)["grants"] == [{"action": "consume", "patterns": [pattern]}]
    page.write({"Topics": "3"})
    page.button("Save the limits")
    page.sees("The limits are changed.")
    assert broker.request("GET", path)["limits"] == {"max_topics": 3, "max_bytes": 1000000}


def few_grants(page: Browser, broker: Broker) -> None:
    """The page names the user, and offers only what its grants allow. When the user is deleted, no dialog stays open."""
    name = "n" * 64
    broker.topic("shared", [])
    broker.topic("inbox", [])
    grants = [{"action": "consume", "patterns": ["sha*"]}, {"action": "produce", "patterns": ["inbox"]}]
    broker.request("POST", "/v1/users", {"username": name, "password": "a password", "grants": grants})
    page.button("Sign out")
    page.sign_in(name, "a password")
    assert page.texts("#who") == [name]
    page.picture("few-grants")

    assert "New topic" not in page.text()
    for topic, tab in [("inbox", "Produce"), ("shared", "Messages")]:
        page.go(f"topics/{topic}", topic)
        page.sees("Partition 0")
        assert page.texts(".tabs a") == ["Overview", tab, "Settings"]
    page.go("topics/shared/settings", "shared")
    assert page.texts("main button, main :enabled:not(option)") == [], "a topic of another user can be changed"
    page.go("topics/shared/produce", "This does not work")
    page.sees("You have no grant to produce shared.")
    page.check()

    page.go("topics/shared", "shared")
    page.labelled("Move the default group")
    broker.request("DELETE", f"/v1/users/{name}")
    page.update()
    page.until(lambda: page.texts("h1, dialog, #who") == ["", "Sign in"], "the deleted user's page stays")
    page.sign_in()
    page.check(expected="401")


def token(page: Browser, broker: Broker) -> None:
    """Signs in with a token of a user that sees only some topics."""
    grants = [{"action": "consume", "patterns": ["jobs"]}]
    broker.request("POST", "/v1/users", {"username": "bob", "password": "a password", "grants": grants})
    broker.request("POST", "/v1/topics", {"name": "secret"})
    token = broker.request("POST", "/v1/users/bob/tokens", {})["token"]
    page.button("Sign out")
    page.button("Use a token")
    page.write({"Token": f"{token[:20]}…"})
    page.button("Sign in with the token")
    page.sees("the token is wrong")
    page.check(expected="401")
    page.write({"Token": token})
    page.button("Sign in with the token")
    page.sees("1 topic")
    assert "secret" not in page.text() and page.texts("#who") == ["bob"]
    page.button("Users")
    page.sees("Only admins see the users.")
    page.button("Your password and tokens")
    page.sees("Current password")
    assert "Create a token" not in page.text()


def sign_out(page: Browser, broker: Broker) -> None:
    page.button("Sign out")
    page.sees("Password")
    assert page.script("return sessionStorage.length + localStorage.length + document.cookie.length") == 0
