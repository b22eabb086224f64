"""Operations of the REST API, which each part describes for the OpenAPI document."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.objects.listing import PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.serving.rest.parameters import Schema


BODY_ERRORS: Final = (413, 415, 422)
"""Statuses of operations with a JSON body."""
_ETAGS: Final = r'^(\*|[0-9]{1,18}|(W/)?"[0-9]{1,18}"(, *(W/)?"[0-9]{1,18}")*)$'

COMMON_PARAMETERS: Final[dict[str, Schema]] = {
    "limit": {
        "name": "limit",
        "in": "query",
        "description": f"Maximum number of objects on a page; 0 means {PAGE_LIMIT_DEFAULT}.",
        "schema": {"type": "integer", "minimum": 0, "maximum": PAGE_LIMIT_MAX},
    },
    "continue": {
        "name": "continue",
        "in": "query",
        "description": "Token from the previous page. Repeat its other parameters.",
        "schema": {"type": "string"},
    },
    "label_selector": {
        "name": "label_selector",
        "in": "query",
        "description": "A selector in Kubernetes' grammar: `tier=web,env in (a,b),!gpu`.",
        "schema": {"type": "string"},
    },
    "resource_version": {
        "name": "resource_version",
        "in": "query",
        "description": "Write only if the object is at this version.",
        "schema": {"$ref": "#/components/schemas/ResourceVersion"},
    },
    "if_match": {
        "name": "If-Match",
        "in": "header",
        "description": (
            'Write only if the object has one of these ETags, like `"12"`; `*` means any.'
        ),
        "schema": {"type": "string", "pattern": _ETAGS},
    },
    "if_none_match": {
        "name": "If-None-Match",
        "in": "header",
        "description": "Respond without the object, or do not write, if it has one of these ETags.",
        "schema": {"type": "string", "pattern": _ETAGS},
    },
}
"""Parameters of lists with pages, and of conditional reads and writes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One operation.

    `answers` are content schemas by media type, for `status` and the statuses in `also`. `raw_body`
    is the media type of a body that is not JSON. A JSON `body` needs an `example` that works when
    it is sent unchanged, because the page at `/docs` offers it.
    """

    method: str
    path: str
    name: str
    summary: str
    description: str = ""
    parameters: tuple[str, ...] = ()
    body: type | None = None
    example: Mapping[str, object] | None = None
    body_required: bool = True
    raw_body: str = ""
    status: int = 200
    also: tuple[int, ...] = ()
    answers: tuple[tuple[str, Schema], ...]
    errors: tuple[int, ...] = ()
    has_etag: bool = False


def ref(shape: type) -> Schema:
    """Return a reference to the schema of a type."""
    return {"$ref": f"#/components/schemas/{shape.__name__}"}


def json_of(shape: type) -> tuple[tuple[str, Schema], ...]:
    """Return the content of a JSON response."""
    return (("application/json", ref(shape)),)
