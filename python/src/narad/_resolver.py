"""Looks up host names without an executor, because Python shuts those down before a client flushes at exit."""

import asyncio
import concurrent.futures
import contextlib
import socket
import threading

from aiohttp.abc import AbstractResolver, ResolveResult


class Resolver(AbstractResolver):
    async def resolve(self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET) -> list[ResolveResult]:
        def look_up() -> None:
            try:
                found.set_result(_addresses(host, port, family))
            except Exception as error:  # noqa: BLE001 - The caller gets it.
                found.set_exception(error)
            # With gevent this is a greenlet on the loop's own thread, and `wrap_future` then does not wake the loop.
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(lambda: None)

        loop = asyncio.get_running_loop()
        found = concurrent.futures.Future[list[ResolveResult]]()
        found.set_running_or_notify_cancel()
        threading.Thread(target=look_up, name="narad-resolver", daemon=True).start()
        return await asyncio.wrap_future(found)

    async def close(self) -> None:
        pass


def _addresses(host: str, port: int, family: socket.AddressFamily) -> list[ResolveResult]:
    results = list[ResolveResult]()
    for its_family, _, proto, _, address in socket.getaddrinfo(host, port, family, socket.SOCK_STREAM):
        # Unlike `address[0]`, this has the scope of a link-local address.
        number = socket.getnameinfo(address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0]
        results.append(ResolveResult(hostname=host, host=number, port=port, family=its_family, proto=proto, flags=socket.AI_NUMERICHOST))
    return results
