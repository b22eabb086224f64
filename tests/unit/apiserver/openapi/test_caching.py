"""Clients cache discovery and OpenAPI documents, and learn when they change."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SCHEMA = {"openAPIV3Schema": {"type": "object", "properties": {"color": {"type": "string"}}}}
VERSION = {"name": "v1", "served": True, "storage": True, "schema": SCHEMA}


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        started = OwnApi(store)
        await started.start()
        yield started


async def serve_boxes(api: OwnApi, **version: object) -> None:
    """Create or change the CRD of boxes, and wait until it is served."""
    names, path = {"plural": "boxes", "kind": "Box"}, f"{DEFINITIONS}/boxes.example.com"
    spec = {"group": "example.com", "names": names, "scope": "Cluster", "versions": [VERSION]}
    definition = {"metadata": {"name": "boxes.example.com"}, "spec": spec}
    status = {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]}
    await api.send(Request("POST", DEFINITIONS, definition))
    await api.send(Request("PATCH", f"{path}/status", {"status": status}, MERGE))
    await api.send(Request("PATCH", path, {"spec": {"versions": [VERSION | version]}}, MERGE))


async def url_of(api: OwnApi, name: str) -> str:
    index = await api.send(Request("GET", "/openapi/v3"))
    return str(index.item["paths"][name]["serverRelativeURL"])


@pytest.mark.parametrize("path", ["/apis", "/openapi/v3/apis/example.com/v1"])
async def test_a_document_is_sent_again_only_after_a_change(api: OwnApi, path: str) -> None:
    await serve_boxes(api)
    first = await api._client.get(path, headers={"Accept": AGGREGATED})
    headers = {"Accept": AGGREGATED, "If-None-Match": first.headers["etag"]}
    unchanged = await api._client.get(path, headers=headers)
    assert (unchanged.status_code, unchanged.content) == (304, b"")
    await serve_boxes(api, subresources={"status": {}})
    assert (await api._client.get(path, headers=headers)).status_code == 200


async def test_only_the_url_with_the_current_hash_is_cached_for_good(api: OwnApi) -> None:
    """Also the URL without a hash was cached for a year, and so across upgrades."""
    url = await url_of(api, "apis/apps/v1")
    path = url.partition("?")[0]
    current, plain, outdated = [
        await api.exchange(Request("GET", sent)) for sent in (url, path, f"{path}?hash=0")
    ]
    assert "immutable" in current.header_values("cache-control")[0]
    assert plain.header_values("cache-control") == ["no-cache, private"]
    assert (outdated.status, outdated.header_values("location")) == (301, [url])


async def test_a_custom_kind_shows_its_selectable_fields(api: OwnApi) -> None:
    await serve_boxes(api, selectableFields=[{"jsonPath": ".color"}])
    document = (await api.send(Request("GET", await url_of(api, "apis/example.com/v1")))).item
    box = document["components"]["schemas"]["com.example.v1.Box"]
    assert box["x-kubernetes-selectable-fields"] == [{"fieldPath": "color"}]
