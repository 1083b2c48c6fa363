"""Creates, reads, changes and deletes topics."""

from typing import Any

from ._errors import Refused
from ._http import Http, RefusedByProxy, json_body, topic_path
from ._wire import read_object

# The broker gives these fields to each topic.
_TOPIC = ("name", "id", "partitions")


async def create(http: Http, name: str, settings: dict[str, Any], decisive: tuple[int, ...] = ()) -> dict[str, Any]:
    body = json_body({**settings, "name": name})
    return read_object(await http.request("POST", "topics", None, body, success=(201,), decisive=decisive), *_TOPIC)


async def ensure(http: Http, name: str, settings: dict[str, Any]) -> dict[str, Any]:
    try:
        return await create(http, name, settings, decisive=(403, 409))
    except Refused as refusal:
        # A user who may not create topics can still use one that exists.
        if refusal.status not in (403, 409):
            raise
        try:
            return await get(http, name)
        except Refused:
            # The refusal has another cause, such as a name that differs only in case.
            raise refusal from None


async def get(http: Http, name: str, **query: int) -> dict[str, Any]:
    return read_object(await http.request("GET", topic_path(name), query), *_TOPIC)


async def every(http: Http) -> list[dict[str, Any]]:
    topics, query = list[dict[str, Any]](), {"limit": "1000"}
    while True:
        page = read_object(await http.request("GET", "topics", query), "topics", "next_page_token")
        topics += page["topics"]
        if not page["next_page_token"]:
            return topics
        query["page_token"] = page["next_page_token"]


async def change(http: Http, name: str, settings: dict[str, Any]) -> dict[str, Any]:
    return read_object(await http.request("PATCH", topic_path(name), None, json_body(settings)), *_TOPIC)


async def delete(http: Http, name: str) -> None:
    """Looks first, because a 404 of the delete itself can be that of a repeat."""
    await get(http, name, partition=0)
    try:
        await http.request("DELETE", topic_path(name), success=(204,), decisive=(404,))
    except Refused as refusal:
        if refusal.status != 404 or isinstance(refusal, RefusedByProxy):
            raise
