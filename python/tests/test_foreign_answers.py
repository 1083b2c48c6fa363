"""Only the broker's own answer counts as a success."""

import contextlib
import socket
import threading

import pytest
from forms import running
from helpers import Connect, fill, is_settled, until
from relay import Answer, Relay, Request

import narad

FOREIGN = "not an answer of a Narad broker"
PAGES = [Answer(200, b"<html>Welcome</html>"), Answer(200), Answer(200, b'{"status":"maintenance"}'), Answer(202)]
ALMOST = [b'{"accepted":0}', b'{"accepted":1,"stored":[]}', b'{"accepted":1,"stored":[1]}']
ALMOST += [b'{"accepted":10,"stored":[{"partition":0,"offset":0,"count":10}]}', b'{"accepted":1,"stored":[{"partition":0,"offset":0']


@pytest.mark.parametrize("page", [*PAGES, Answer(204), Answer(200, b'{"accepted":1}'), *(Answer(202, body) for body in ALMOST)])
def test_a_page_accepts_no_message(relay: Relay, relayed: narad.Client, page: Answer) -> None:
    relay.answer = lambda _: page

    with pytest.raises(narad.NaradError, match=FOREIGN):
        fill(relayed, "any", [1])


@pytest.mark.parametrize("page", PAGES)
def test_a_page_is_no_topic_and_no_list_of_messages(relay: Relay, relayed: narad.Client, page: Answer) -> None:
    relay.answer = lambda _: page

    for call in (relayed.create_topic, relayed.ensure_topic, relayed.topic, relayed.change_topic, lambda name: list(relayed.replay(name))):
        with pytest.raises(narad.NaradError, match=FOREIGN):
            call("any")
    with pytest.raises(narad.NaradError, match=FOREIGN):
        relayed.topics()
    with pytest.raises(narad.NaradError, match=FOREIGN):
        relayed.worker("any", print, lease=30).run(signals=False)


@pytest.mark.parametrize("page", [*PAGES, Answer(404, b"<html>Not Found</html>")])
def test_a_page_deletes_no_topic(relay: Relay, relayed: narad.Client, topic: str, page: Answer) -> None:
    relay.answer = lambda request: page if request.method == "DELETE" else relay.forward(request)

    with pytest.raises(narad.NaradError):
        relayed.delete_topic(topic)


def test_a_message_comes_again_if_a_page_has_answered_its_ack(relay: Relay, relayed: narad.Client, topic: str) -> None:
    pages, seen = [Answer(200, b'{"results":[]}')], list[narad.Message]()

    def answer(request: Request) -> Answer | None:
        return pages.pop() if request.path.endswith("/ack") and pages else relay.forward(request)

    relay.answer = answer
    fill(relayed, topic, [1])

    with running(relayed.worker(topic, seen.append, lease=1)):
        until(lambda: len(seen) >= 2 and is_settled(relayed, topic))


@pytest.mark.parametrize(("alert", "is_repeated"), [(80, True), (40, False)], ids=["internal_error", "handshake_failure"])
def test_only_a_fault_of_the_tls_server_is_tried_again(connect: Connect, alert: int, is_repeated: bool) -> None:
    def refuse_all() -> None:
        with contextlib.suppress(OSError):
            while True:
                with server.accept()[0] as connection, contextlib.suppress(OSError):
                    connection.sendall(bytes([21, 3, 3, 0, 2, 2, alert]))
                    while connection.recv(4096):
                        pass

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=refuse_all, daemon=True).start()
        with pytest.raises(narad.NaradError, match="TLS has failed") as raised:
            connect(f"https://127.0.0.1:{server.getsockname()[1]}", timeout=0.3).topics()
        server.shutdown(socket.SHUT_RDWR)

    assert isinstance(raised.value, narad.Unavailable) == is_repeated
