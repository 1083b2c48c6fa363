"""Sends requests to the broker, and repeats them. No other module knows the HTTP library."""

import asyncio
import base64
import datetime
import email.utils
import json
import logging
import os
import random
import ssl
import time
import urllib.parse
import uuid
from collections.abc import Mapping
from typing import Any

import aiohttp

from . import _binary, _fork, _trace
from ._errors import NaradError, OutcomeUnknown, Refused, Unavailable, WrongOffset, check_range
from ._resolver import Resolver
from ._wire import not_a_broker

log = logging.getLogger("narad")
Query = Mapping[str, str | int]
# All in seconds. The broker keeps an idempotency key for 600, which is more than the longest timeout and two tries.
LONGEST_TIMEOUT = 480
CONNECT_TIMEOUT, LAST_TRY_TIMEOUT, TRY_TIMEOUT = 4.0, 5.0, 30.0
FIRST_PAUSE, LONGEST_PAUSE = 0.05, 2.0
# These TLS alerts report a fault of the server or of the connection, and do not refuse this client.
_PASSING_ALERTS = ("ALERT_INTERNAL_ERROR", "ALERT_USER_CANCELLED", "ALERT_BAD_RECORD_MAC")


def now() -> float:
    """Returns monotonic seconds. On Linux they include a suspend, during which the broker's keys and leases age."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


def topic_path(topic: str, *rest: str) -> str:
    if topic in ("", ".", ".."):
        raise ValueError(f"{topic!r} is not the name of a topic")
    return "/".join(["topics", urllib.parse.quote(topic, safe=""), *rest])


class Transient(Exception):
    """One try has failed, and another may succeed."""

    def __init__(self, cause: str, *, may_be_done: bool, retry_after: float = 0, status: int | None = None) -> None:
        super().__init__(cause)
        self.may_be_done, self.retry_after = may_be_done, retry_after
        self.status = status


class RefusedByProxy(Refused):
    """A refusal that lacks the broker's form, so its status says nothing about a topic."""


class Pauses:
    """The growing pauses between the tries of one request. The first failure is logged."""

    def __init__(self) -> None:
        self._longest = 0.0

    def after(self, failure: Transient) -> float:
        log.log(logging.DEBUG if self._longest else logging.WARNING, "%s; trying again", failure)
        self._longest = min(max(2 * self._longest, FIRST_PAUSE), LONGEST_PAUSE)
        return failure.retry_after + self._longest * random.uniform(0.5, 1)


class Http:
    """The connections to one broker. Its coroutines all run on one event loop."""

    def __init__(
        self,
        url: str,
        token: str | None,
        user: str | None,
        password: str | None,
        ca_file: str | os.PathLike[str] | None,
        client_cert: str | os.PathLike[str] | None,
        timeout: float,
    ) -> None:
        parts = urllib.parse.urlsplit(url)
        if "@" in url:
            raise ValueError("url must have no credentials: pass user and password")
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0 or parts.query or parts.fragment:
            raise ValueError("url must look like http://HOST:PORT or https://HOST:PORT, without a query")
        if parts.scheme == "http" and (ca_file or client_cert):
            raise ValueError("ca_file and client_cert need a url with https://")
        check_range("timeout", timeout, 0.1, LONGEST_TIMEOUT)
        self.timeout = timeout
        self._url = url.rstrip("/")
        self._headers = {"Accept": f"{_binary.MEDIA_TYPE}, application/json", "User-Agent": "narad-python", **_login(token, user, password)}
        self._tls = _tls(ca_file, client_cert) if parts.scheme == "https" else None
        self._session: aiohttp.ClientSession | None = None
        self._is_closed = False
        _fork.register(self)

    def after_fork(self) -> None:
        if self._session:
            _fork.abandon(self._session)
        self._session = None

    async def close(self) -> None:
        self._is_closed = True
        if self._session:
            await self._session.close()

    async def request(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: bytes | None = None,
        *,
        success: tuple[int, ...] = (200,),
        with_key: bool = False,
        decisive: tuple[int, ...] = (),
        is_read: bool = False,
    ) -> bytes:
        """Repeats a request until it has an answer, for the client's timeout. `with_key` gives it an idempotency key.

        A refusal says nothing about an earlier try that got no answer, unless its status is among `decisive`.
        `is_read` marks a POST that changes nothing.
        """
        timeout = self.timeout
        deadline, pauses, may_be_done = now() + timeout, Pauses(), False
        headers = _trace.current()
        if with_key:
            headers["Idempotency-Key"] = uuid.uuid4().hex
        while True:
            try:
                limit = min(max(deadline - now(), LAST_TRY_TIMEOUT), TRY_TIMEOUT)
                return await self.once(method, path, query, body, success=success, headers=headers, timeout=limit)
            except NaradError as error:
                if may_be_done and not (isinstance(error, Refused) and error.status in decisive):
                    raise OutcomeUnknown(f"{method} /v1/{path} got no answer, and its repeat has failed: {error}") from error
                raise
            except Transient as failure:
                may_be_done |= failure.may_be_done and method != "GET" and not is_read
                if with_key and failure.status == 503 and not may_be_done:
                    # In a cluster, this key picks the partition of messages without a key. Another can avoid one that is away.
                    headers["Idempotency-Key"] = uuid.uuid4().hex
                if now() + failure.retry_after < deadline:
                    await asyncio.sleep(min(pauses.after(failure), deadline - now()))
                    # A process that was paused must not repeat a key that the broker has forgotten.
                    if now() < deadline + TRY_TIMEOUT:
                        continue
                if may_be_done:
                    raise OutcomeUnknown(f"{failure}; the timeout is {timeout:g} s, and the broker may have carried it out") from None
                raise Unavailable(f"{failure}; the timeout is {timeout:g} s") from None

    async def once(
        self,
        method: str,
        path: str,
        query: Query | None,
        body: bytes | None,
        *,
        success: tuple[int, ...] = (200,),
        headers: Mapping[str, str] | None = None,
        timeout: float,
    ) -> bytes:
        """Returns the body of an answer whose status is among `success`. Raises `Transient` if another try may succeed.

        Any other success comes from something else than the broker, such as a proxy that shows a page. The caller checks the body.
        """
        if self._is_closed:
            raise RuntimeError("the client is closed")
        if not self._session:
            connector = aiohttp.TCPConnector(ssl=self._tls or True, limit=0, resolver=Resolver())
            self._session = aiohttp.ClientSession(
                connector=connector,
                headers=self._headers,
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT),
            )
        url = f"{self._url}/v1/{path}"
        media_type = _binary.MEDIA_TYPE if body and body.startswith(_binary.BATCH) else "application/json"
        headers = {"Content-Type": media_type, **(headers or {})}
        try:
            async with (
                asyncio.timeout(timeout),
                self._session.request(method, url, params=query, data=body, headers=headers, allow_redirects=False) as answer,
            ):
                text = await answer.read()
        except aiohttp.ClientSSLError as error:
            cause = f"{method} {url}: TLS has failed: {error.__cause__ or error}"
            if _tls_reason(error.__cause__).endswith(_PASSING_ALERTS):
                raise Transient(cause, may_be_done=method == "DELETE") from error
            raise NaradError(cause) from error
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            # aiohttp itself repeats a DELETE whose connection breaks, so this may not be the first try.
            raise Transient(f"{method} {url}: {error}", may_be_done=method == "DELETE") from error
        except TimeoutError as error:
            raise Transient(f"{method} {url}: no answer within {timeout:.1f} s", may_be_done=True) from error
        except (aiohttp.ClientError, OSError) as error:
            if _is_certificate_refused(error):
                raise NaradError(f"{method} {url}: the broker demands another client_cert: {error}") from error
            raise Transient(f"{method} {url}: {str(error) or type(error).__name__}", may_be_done=True) from error
        if answer.status < 300:
            if answer.status not in success or not (text or answer.status == 204):
                raise not_a_broker(b"HTTP %d %b" % (answer.status, text))
            return text
        said = _error_of(text)
        reason = said or f"{answer.reason} from {url}"
        if is_transient(answer.status):
            # A 503 of a proxy, unlike that of the broker, does not promise that nothing was stored.
            may_be_done = answer.status >= 500 and not (answer.status == 503 and said)
            retry_after = _seconds(answer.headers.get("Retry-After", ""))
            cause = f"{method} {url}: HTTP {answer.status}: {said or answer.reason}"
            raise Transient(cause, may_be_done=may_be_done, retry_after=retry_after, status=answer.status)
        if said and answer.status == 409 and "next_offset" in (fields := json.loads(text)):
            raise WrongOffset(said, fields["next_offset"])
        raise (Refused if said else RefusedByProxy)(answer.status, reason)


def is_transient(status: int) -> bool:
    return status in (408, 429) or status >= 500


def json_body(fields: Mapping[str, Any]) -> bytes:
    return json.dumps(fields).encode()


def _login(token: str | None, user: str | None, password: str | None) -> dict[str, str]:
    if (user is None) != (password is None) or (token is not None and user is not None):
        raise ValueError("pass either token, or user and password")
    if token is not None:
        # A token that was read from a file ends with a line break.
        if not (token.strip().isascii() and token.strip().isprintable() and token.strip()):
            raise ValueError("token must be one line of ASCII")
        return {"Authorization": f"Bearer {token.strip()}"}
    return {} if user is None else {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def _tls(ca_file: str | os.PathLike[str] | None, client_cert: str | os.PathLike[str] | None) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=ca_file)
    except OSError as error:
        raise ValueError(f"ca_file {ca_file}: {error}") from error
    try:
        if client_cert:
            context.load_cert_chain(client_cert)
    except OSError as error:
        raise ValueError(f"client_cert {client_cert}: {error}") from error
    return context


def _is_certificate_refused(error: BaseException) -> bool:
    """With TLS 1.3, the broker's refusal of a client's certificate comes after the handshake, as an alert."""
    return any(word in _tls_reason(error) for word in ("CERTIFICATE", "UNKNOWN_CA"))


def _tls_reason(error: BaseException | None) -> str:
    """Returns OpenSSL's name for the failure of TLS that has caused `error`, or an empty string."""
    while error and not isinstance(error, ssl.SSLError):
        error = error.__cause__
    return getattr(error, "reason", None) or ""


def _error_of(body: bytes) -> str | None:
    """Returns what the broker says is wrong, or `None` for the page of a proxy."""
    try:
        return str(json.loads(body)["error"])
    except (ValueError, LookupError, TypeError):
        return None


def _seconds(retry_after: str) -> float:
    """Reads a `Retry-After`. The broker sends seconds, and a proxy may send a date."""
    if retry_after.isdecimal():
        return float(retry_after)
    try:
        return max((email.utils.parsedate_to_datetime(retry_after) - datetime.datetime.now(datetime.UTC)).total_seconds(), 0)
    except (ValueError, TypeError):
        return 0
