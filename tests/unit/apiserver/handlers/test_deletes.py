"""Deletions honour their options, and `deletecollection` deletes what the same list returns."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        made = OwnApi(store)
        await made.start()
        for name, team in (("a", "red"), ("b", "red"), ("c", "blue")):
            metadata = {"name": name, "labels": {"team": team}}
            await made.send(Request("POST", MAPS, {"metadata": metadata}))
        yield made


def names(response: JsonResponse) -> list[str]:
    assert response.status == 200, response.item
    assert response.item["kind"] == "ConfigMapList"
    return [item["metadata"]["name"] for item in response.item["items"]]


async def test_the_selected_objects_of_a_collection_are_deleted(api: OwnApi) -> None:
    """The response to such a request was 415."""
    deleted = await api.send(Request("DELETE", f"{MAPS}?labelSelector=team%3Dred"))
    assert names(deleted) == ["a", "b"]
    assert names(await api.send(Request("GET", MAPS))) == ["c"]


async def test_a_dry_run_deletes_nothing(api: OwnApi) -> None:
    deleted = await api.send(Request("DELETE", MAPS, {"dryRun": ["All"]}))
    assert names(deleted) == names(await api.send(Request("GET", MAPS))) == ["a", "b", "c"]


async def test_the_response_to_a_large_deletion_is_chunked(api: OwnApi) -> None:
    """All deleted objects were in memory, and the response, too."""
    expected = ["a", "b", "c"]
    for number in range(20):
        name, text = f"large-{number:02}", "x" * 50_000
        body = {"metadata": {"name": name}, "data": {"text": text}}
        assert (await api.send(Request("POST", MAPS, body))).status == 201
        expected.append(name)
    assert names(await api.send(Request("DELETE", MAPS))) == expected
    assert names(await api.send(Request("GET", MAPS))) == []


@pytest.mark.parametrize("query", ["uid=other", "resourceVersion=1000"])
async def test_a_precondition_in_the_query_holds_despite_a_body(api: OwnApi, query: str) -> None:
    """Any option in the body disabled it, while the other options of the query counted."""
    body = {"propagationPolicy": "Background"}
    assert (await api.send(Request("DELETE", f"{MAPS}/a?{query}", body))).status == 409


async def test_a_precondition_in_the_body_overrides_that_in_the_query(api: OwnApi) -> None:
    uid = (await api.send(Request("GET", f"{MAPS}/a"))).item["metadata"]["uid"]
    deletion = Request("DELETE", f"{MAPS}/a?uid=other", {"preconditions": {"uid": uid}})
    assert (await api.send(deletion)).status == 200


async def test_a_rejection_ends_the_deletion_of_a_collection(api: OwnApi) -> None:
    for number in range(40):
        last = await api.send(Request("POST", MAPS, {"metadata": {"name": f"d{number:02}"}}))
    only_last = {"preconditions": {"uid": last.item["metadata"]["uid"]}}
    assert (await api.send(Request("DELETE", MAPS, only_last))).status == 409
    assert len(names(await api.send(Request("GET", MAPS)))) == 43
