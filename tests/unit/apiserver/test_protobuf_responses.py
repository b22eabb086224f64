"""Clients that prefer protobuf get it wherever a kind has that encoding."""

from __future__ import annotations

import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.apiserver.handlers import lists
from decube.kube.schema.protobuf import MEDIA_TYPE, protobuf_to_json

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ACCEPT = f"{MEDIA_TYPE},application/json"
MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        started = OwnApi(store)
        await started.start()
        yield started


async def create(api: OwnApi, name: str, value: str = "1") -> None:
    item = {"metadata": {"name": name}, "data": {"a": value}}
    assert (await api.send(Request("POST", MAPS, item))).status == 201


async def get(api: OwnApi, path: str, accept: str = ACCEPT) -> tuple[str, Any]:
    response = await api.exchange(Request("GET", path, accept=accept))
    (media_type,) = response.header_values("content-type")
    content = protobuf_to_json(response.content) if media_type == MEDIA_TYPE else response.content
    return media_type, json.loads(content)


@pytest.mark.parametrize("path", [f"{MAPS}/a", MAPS, f"{MAPS}?limit=1", f"{MAPS}/absent"])
async def test_a_response_has_the_content_of_its_json(api: OwnApi, path: str) -> None:
    await create(api, "a")
    await create(api, "b")
    _, expected = await get(api, path, "application/json")
    assert await get(api, path) == (MEDIA_TYPE, expected)


@pytest.mark.parametrize(
    "accept",
    [
        f"application/json,{MEDIA_TYPE}",
        f"{MEDIA_TYPE},application/json;as=Table;g=meta.k8s.io;v=v1",
    ],
)
async def test_other_preferences_get_json(api: OwnApi, accept: str) -> None:
    assert (await get(api, MAPS, accept))[0] == "application/json"


@pytest.mark.parametrize(("limit", "expected"), [(1 << 23, MEDIA_TYPE), (1, "application/json")])
async def test_a_list_of_many_chunks_is_complete(
    api: OwnApi, monkeypatch: pytest.MonkeyPatch, limit: int, expected: str
) -> None:
    monkeypatch.setattr(lists, "_PROTOBUF_LIST_BYTES_MAX", limit)
    for name in "abcdef":
        await create(api, name, "x" * 900_000)
    media_type, listed = await get(api, MAPS)
    names = "".join(item["metadata"]["name"] for item in listed["items"])
    assert (media_type, names) == (expected, "abcdef")


def read_frame(frame: bytes) -> tuple[str, str]:
    """Return the type of a watch event, and the kind of its object."""
    assert int.from_bytes(frame[:4]) == len(frame) - 4
    item = json.loads(protobuf_to_json(frame[frame.index(b"k8s\0") :]))
    return frame[6 : 6 + frame[5]].decode(), item["kind"]


async def test_a_watch_sends_frames_beside_one_that_sends_json(api: OwnApi) -> None:
    await create(api, "a")
    query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
    async with (
        aclosing(await api.watch(MAPS, f"{query}&allowWatchBookmarks=true", ACCEPT)) as frames,
        aclosing(await api.watch(MAPS)) as lines,
    ):
        await api.send(Request("DELETE", f"{MAPS}/a"))
        events = [read_frame(await anext(frames)) for _ in range(3)]
        types = [json.loads(await anext(lines))["type"] for _ in range(2)]
    assert events == [(name, "ConfigMap") for name in ("ADDED", "BOOKMARK", "DELETED")]
    assert types == ["ADDED", "DELETED"]


async def test_an_expired_watch_ends_with_a_frame(api: OwnApi) -> None:
    await create(api, "a")
    await create(api, "b")
    path = "/api/v1/secrets?watch=1&resourceVersion=1"
    response = await api.exchange(Request("GET", path, accept=ACCEPT))
    assert response.header_values("content-type") == [f"{MEDIA_TYPE};stream=watch"]
    assert read_frame(response.content) == ("ERROR", "Status")


def metadata_accept(kind: str) -> str:
    """Return the header of client-go's metadata client."""
    form = f"as={kind};g=meta.k8s.io;v=v1"
    return f"{MEDIA_TYPE};{form},application/json;{form},application/json"


@pytest.mark.parametrize(("limit", "expected"), [(1 << 23, MEDIA_TYPE), (1, "application/json")])
async def test_a_list_of_metadata_is_the_same_in_both_encodings(
    api: OwnApi, monkeypatch: pytest.MonkeyPatch, limit: int, expected: str
) -> None:
    monkeypatch.setattr(lists, "_PROTOBUF_LIST_BYTES_MAX", limit)
    for name in "abc":
        await create(api, name, "x" * 200_000)
    _, whole = await get(api, MAPS, "application/json")
    media_type, listed = await get(api, MAPS, metadata_accept("PartialObjectMetadataList"))
    assert (media_type, listed["kind"]) == (expected, "PartialObjectMetadataList")
    assert listed["items"] == [{"metadata": item["metadata"]} for item in whole["items"]]


async def test_a_metadata_client_watches_in_protobuf_and_writes_in_json(api: OwnApi) -> None:
    kind = "PartialObjectMetadata"
    accept = metadata_accept(kind)
    created = await api.exchange(Request("POST", MAPS, {"metadata": {"name": "a"}}, accept=accept))
    assert created.header_values("content-type") == ["application/json"]
    query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
    async with aclosing(await api.watch(MAPS, query, accept)) as frames:
        await api.send(Request("DELETE", f"{MAPS}/a"))
        events = [read_frame(await anext(frames)) for _ in range(3)]
    assert events == [(name, kind) for name in ("ADDED", "BOOKMARK", "DELETED")]
