"""The OpenAPI document describes the routes."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING

import pytest
from prometheus_client import CollectorRegistry
from tests.support.api import ANY_PORT, NODE, parts_over

from decube.access.guard import OpenGuard
from decube.serving.rest.access import RestAccess
from decube.serving.rest.dependencies import RestOptions
from decube.serving.rest.router import Router
from decube.serving.rest.routing import RestStreams
from decube.serving.rest.streams import Drain

if TYPE_CHECKING:
    from tests.support.api import RestApi

NOT_DESCRIBED = re.compile(r"/docs.*|/manual(/.*)?|/web/.*|/openapi\.json")
# Codes are valid once, and this server knows no identity provider.
REJECTIONS = {
    "signIn": HTTPStatus.UNAUTHORIZED,
    "startSignIn": HTTPStatus.NOT_FOUND,
    "finishSignIn": HTTPStatus.NOT_FOUND,
}


async def test_exactly_the_existing_routes_are_described(api: RestApi) -> None:
    streams = RestStreams(drain=Drain(), bookmark_interval_s=1.0)
    async with parts_over(api.store, CollectorRegistry()) as parts:
        routes = [found for part in parts if (found := part.rest_routes(streams))]
        options, access = RestOptions(listen=ANY_PORT), RestAccess(OpenGuard())
        router = Router(routes, options, NODE.info.version, access)
    routed = {
        (endpoint.route.path, endpoint.route.method.lower())
        for endpoint in router.endpoints
        if not NOT_DESCRIBED.fullmatch(endpoint.route.path)
    }
    document = (await api.client.get("/openapi.json")).json()
    described = {(path, method) for path, item in document["paths"].items() for method in item}
    assert described == routed


async def test_every_reference_has_a_schema(api: RestApi) -> None:
    response = await api.client.get("/openapi.json")
    schemas = response.json()["components"]["schemas"]
    references = set(re.findall(r'"\$ref":"([^"]*)"', response.text))
    assert references
    assert references <= {f"#/components/schemas/{name}" for name in schemas}


@pytest.mark.parametrize("field", ["labels", "annotations"])
@pytest.mark.parametrize(
    ("key", "is_valid"),
    [
        ("app", True),
        ("app.kubernetes.io/name", True),
        ("x" * 63, True),
        ("x" * 64, False),
        ("/name", False),
        ("example.com/", False),
        ("a/b/c", False),
        ("-app", False),
    ],
)
async def test_the_schema_of_keys_agrees_with_their_check(
    api: RestApi, field: str, key: str, *, is_valid: bool
) -> None:
    document = (await api.client.get("/openapi.json")).json()
    described = document["components"]["schemas"]["PodCreation"]["properties"][field]
    assert bool(re.search(described["propertyNames"]["pattern"], key)) == is_valid
    created = await api.client.post("/api/v1/pods", json={"name": "web", field: {key: "x"}})
    assert (created.status_code == HTTPStatus.CREATED) == is_valid


async def test_every_example_can_be_sent_unchanged(api: RestApi) -> None:
    """The page at `/docs` offered bodies like `{"name": "string"}`, which the server rejects."""
    document = (await api.client.get("/openapi.json")).json()
    operations = [
        (method, path, operation)
        for path, item in document["paths"].items()
        for method, operation in item.items()
        if "application/json" in operation.get("requestBody", {}).get("content", {})
    ]
    assert len(operations) >= 6
    ids: dict[str, str] = {}
    # Creations first: their paths have no parameters.
    for method, path, operation in sorted(operations, key=lambda each: "{" in each[1]):
        parameters = {each["name"]: each.get("example") for each in operation.get("parameters", ())}
        parameters["id"] = ids.get(path.split("/")[3])
        query = {
            each["name"]: each["example"]
            for each in operation.get("parameters", ())
            if each["in"] == "query" and each.get("required")
        }
        body = operation["requestBody"]["content"]["application/json"]["example"]
        response = await api.client.request(
            method, path.format(**parameters), params=query, json=body
        )
        if rejection := REJECTIONS.get(operation["operationId"]):
            assert response.status_code == rejection
            continue
        if response.status_code == HTTPStatus.CONFLICT:
            # This one is only possible with access control.
            assert response.json()["error"]["details"]["reason"] == "access_off"
            continue
        assert response.status_code in {HTTPStatus.OK, HTTPStatus.CREATED}, response.text
        created = response.json().get("lease") or response.json().get("snapshot") or {}
        ids.setdefault(path.split("/")[3], created.get("id", ""))


async def test_the_document_has_the_products_version(api: RestApi) -> None:
    document = (await api.client.get("/openapi.json")).json()
    assert document["info"]["version"] == NODE.info.version
