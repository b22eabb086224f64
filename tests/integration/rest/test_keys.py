"""Keys of the store over REST."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.network.http1 import connected

from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from tests.support.api import RestApi

KEYS, KEY = "/api/v1/keys", "/api/v1/key"


async def put(api: RestApi, *keys: bytes, value: bytes = b"x") -> None:
    for key in keys:
        await api.store.txn(Txn(success=(Put(key, value),)))


async def listed(api: RestApi, **query: str | int) -> list[str]:
    response = await api.client.get(KEYS, params=query)
    assert response.status_code == 200, response.text
    return [entry["key"] for entry in response.json()["keys"]]


async def test_pages_of_a_list_continue_at_one_revision(api: RestApi) -> None:
    await put(api, b"a", b"b/1", b"b/2", b"b/\xff", b"c")
    page = (await api.client.get(KEYS, params={"prefix": "b/", "limit": 2})).json()
    assert [entry["key"] for entry in page["keys"]] == ["b/1", "b/2"]
    await put(api, b"b/3")
    rest = {"prefix": "b/", "continue": page["continue"], "revision": page["revision"]}
    assert await listed(api, **rest) == [r"b/\xff"]
    assert await listed(api, prefix=r"b/\xff") == [r"b/\xff"]


async def test_the_servers_own_keys_are_hidden_from_strangers(api: RestApi) -> None:
    await api.client.post("/api/v1/pods", json={"name": "web"})
    await put(api, b"/before", b"/zebra")
    assert await listed(api) == ["/before", "/zebra"]
    assert await listed(api, prefix="/decube/pods/") == []
    assert await listed(api, prefix="/d") == []
    for method in ("GET", "DELETE"):
        rejected = await api.client.request(method, KEY, params={"key": "/decube/pods/default/web"})
        assert (rejected.status_code, rejected.json()["error"]["code"]) == (403, "denied")


async def test_earlier_versions_are_readable_until_a_compaction(api: RestApi) -> None:
    entry, two = [
        (await api.client.put(KEY, params={"key": "a b"}, json={"value": text})).json()["key"]
        for text in ("one", "two")
    ]
    assert (two["version"], two["value"], two["size"]) == (2, "two", 3)
    before = {"key": "a b", "revision": two["mod_revision"] - 1}
    assert (await api.client.get(KEY, params=before)).json()["key"] == entry
    await api.store.compact(two["mod_revision"])
    assert (await api.client.get(KEY, params=before)).status_code == 410


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"two\nlines\t\xc3\xa4", ("text", "two\nlines\t\xe4")),
        (b"\x00\xff", ("base64", "AP8=")),
        (b"\x1b[31m", ("base64", "G1szMW0=")),
        (b"", ("text", "")),
    ],
)
async def test_values_are_text_or_base64(
    api: RestApi, value: bytes, shown: tuple[str, str]
) -> None:
    await put(api, b"k", value=value)
    found = (await api.client.get(KEY, params={"key": "k"})).json()["key"]
    assert (found["encoding"], found["value"]) == shown
    body = {"encoding": found["encoding"], "value": found["value"]}
    await api.client.put(KEY, params={"key": "copy"}, json=body)
    copied = (await api.client.get(KEY, params={"key": "copy"})).json()["key"]
    assert (copied["encoding"], copied["value"]) == shown


async def test_a_deleted_key_is_absent(api: RestApi) -> None:
    await put(api, b"k")
    gone = [(await api.client.delete(KEY, params={"key": "k"})).json() for _ in range(2)]
    assert gone == [{"deleted": True}, {"deleted": False}]
    assert (await api.client.get(KEY, params={"key": "k"})).status_code == 404


async def test_spaces_around_a_key_belong_to_it(api: RestApi) -> None:
    """They were stripped like those of other parameters, so a DELETE hit the neighbour."""
    await put(api, b" lead", b"a", b"a ", b"a b")
    assert await listed(api, prefix="a ") == ["a ", "a b"]
    page = (await api.client.get(KEYS, params={"prefix": "a", "limit": 2})).json()
    assert await listed(api, **{"continue": page["continue"]}) == ["a b"]
    assert (await api.client.get(KEY, params={"key": " lead"})).status_code == 200
    await api.client.delete(KEY, params={"key": "a "})
    assert await listed(api) == [" lead", "a", "a b"]


async def test_a_query_is_utf8_with_or_without_percent_encoding(api: RestApi) -> None:
    """Curl sends `ü` as it is, which was read as Latin-1, and `%FF` became U+FFFD."""
    await put(api, "grüße".encode(), "\ufffd".encode())
    async with connected(api) as client:
        await client.send(f"DELETE {KEY}?key=grüße HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        assert (await client.response())[0] == 200
    rejected = await api.client.delete(f"{KEY}?key=%FF")
    assert (rejected.status_code, await listed(api)) == (400, ["\ufffd"])
    assert "UTF-8" in rejected.json()["error"]["message"]


@pytest.mark.parametrize(
    ("key", "end", "deleted"),
    [
        ("a", "", 1),
        ("a", "c", 2),
        ("/decube0", r"\x00", 3),
        ("/", "/decube/", 0),
        ("/", "0", None),
        ("/", r"\x00", None),
        ("/decube/pods/default/web", "", None),
        ("/decube/tables/", "/decube/tables0", None),
    ],
)
async def test_a_range_is_deleted_unless_it_has_keys_of_the_server(
    api: RestApi, key: str, end: str, deleted: int | None
) -> None:
    await put(api, b"a", b"b", b"c")
    response = await api.client.delete("/api/v1/store/keys", params={"key": key, "end": end})
    assert response.status_code == (403 if deleted is None else 200), response.text
    assert response.json().get("deleted") == deleted
