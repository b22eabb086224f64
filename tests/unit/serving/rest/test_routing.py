"""One declaration decides how a request is parsed and what the OpenAPI document says."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated, Any, cast

import msgspec
import pytest
from tools.permission_tables import endpoints

from decube.kit.errors import Internal, Invalid
from decube.serving.rest.openapi.document import openapi_json
from decube.serving.rest.parameters import Limit, Path, Query
from decube.serving.rest.permissions import attributes_of, needs
from decube.serving.rest.request import Request
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import Endpoint, RestRoutes, get

if TYPE_CHECKING:
    from decube.access.permissions import Attributes


class Shelf(msgspec.Struct):
    """The arguments that the handler received."""

    id: str
    limit: int
    is_sorted: bool | None


class ShelfRoutes:
    @get("/shelves/{id}", needs("get", "shelves", name="id"), errors=(404,))
    async def get_shelf(
        self,
        shelf_id: Annotated[str, Path("The shelf's id.", name="id")],
        *,
        limit: Limit = 0,
        is_sorted: Annotated[bool, Query("Whether to sort.", name="sorted")] | None = None,
    ) -> Shelf:
        """Read a shelf.

        It can be
        empty.
        """
        return Shelf(shelf_id, limit, is_sorted)


async def request(query: bytes) -> object:
    (endpoint,) = RestRoutes(ShelfRoutes()).endpoints
    scope = {"path_params": {"id": "top"}, "query_string": query, "state": {}}
    return json.loads(cast(Response, await endpoint.handle(cast(Any, scope))).body)


async def test_parameters_are_parsed_by_their_types() -> None:
    assert await request(b"limit=3&sorted=yes") == {"id": "top", "limit": 3, "is_sorted": True}


async def test_absent_parameters_have_their_defaults() -> None:
    assert await request(b"") == {"id": "top", "limit": 0, "is_sorted": None}


async def test_an_undeclared_parameter_is_rejected() -> None:
    with pytest.raises(Invalid, match="did you mean sorted"):
        await request(b"sortet=1")


class BookRoutes:
    @get("/books", needs("list", "books", namespace="query", can_watch=True))
    async def list_books(
        self,
        *,
        namespace: str = "",
        state: Annotated[str, Query(strip=True)] = "",
        watch: bool = False,
    ) -> Shelf:
        return Shelf(f"{namespace}|{state}", 0, watch)


async def authorized_request(query: bytes) -> tuple[Attributes, Endpoint, Any]:
    (endpoint,) = RestRoutes(BookRoutes()).endpoints
    scope: Any = {"path_params": {}, "query_string": query, "state": {}}
    request = Request(scope, cast(Any, None), 0)
    values = endpoint.signature.query_of(scope).values
    return await attributes_of(endpoint.route.permission, request, values), endpoint, scope


async def test_text_keeps_its_spaces_for_authorization_and_for_the_handler() -> None:
    """Text was stripped by default, and authorization guessed from the verb whether it was."""
    attributes, endpoint, scope = await authorized_request(b"namespace=a+&state=+new&watch=1+")
    assert (attributes.permission.verb, attributes.namespace) == ("watch", "a ")
    arguments = await endpoint.signature.parse(scope, b"")
    assert arguments == {"namespace": "a ", "state": "new", "watch": True}


async def test_an_invalid_query_is_authorized_for_its_namespace_and_then_rejected() -> None:
    attributes, endpoint, scope = await authorized_request(b"stat=new&namespace=a&watch=maybe")
    assert (attributes.permission.verb, attributes.namespace) == ("list", "a")
    with pytest.raises(Invalid, match="did you mean state"):
        await endpoint.handle(scope)


def test_a_path_parameter_must_be_in_the_path() -> None:
    with pytest.raises(Internal, match="id"):
        _ = get("/shelves", needs("get", "shelves")).bind(ShelfRoutes().get_shelf).signature


def test_every_route_has_a_valid_signature() -> None:
    """A server evaluates it only at the route's first request."""
    assert all(endpoint.signature.return_type for endpoint in endpoints(optional=True))


def test_the_document_is_derived_from_the_handler() -> None:
    document = json.loads(openapi_json("1", [RestRoutes(ShelfRoutes())]))
    operation = document["paths"]["/shelves/{id}"]["get"]
    assert operation["operationId"] == "getShelf"
    assert (operation["summary"], operation["description"]) == ("Read a shelf", "It can be empty.")
    assert [(parameter["in"], parameter["name"]) for parameter in operation["parameters"]] == [
        ("path", "id"),
        ("query", "limit"),
        ("query", "sorted"),
    ]
    assert {"200", "404"} <= operation["responses"].keys()
    assert "Shelf" in document["components"]["schemas"]
