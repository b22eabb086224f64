"""The permission that each route declares, and the attributes of a request to it.

    get(POD_PATH, opt=needs("get", "pods", group="", name="name", namespace="query"))

A route without one is refused at the start of the server, so none can be forgotten.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal
from urllib.parse import parse_qs

import msgspec

from decube.access.permissions import (
    GROUP,
    PUBLIC,
    Attributes,
    Permission,
    Verb,
    namespace_wanted,
)
from decube.serving.rest.bodies import to_utf8
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import is_false

if TYPE_CHECKING:
    from litestar import Request

PERMISSION: Final = "permission"
"""The option of a handler that has its `RoutePermission`."""
Place = Literal["", "query", "body", "path"]


@dataclass(frozen=True, slots=True)
class RoutePermission:
    """A permission, and where a request names the object.

    `name` is a path parameter. The namespace is in the query, in the JSON body, or the path
    parameter `namespace`. A route that can also watch needs the verb `watch` for that.
    """

    permission: Permission
    name: str = ""
    namespace: Place = ""
    can_watch: bool = False


def needs(  # noqa: PLR0913 - it declares a whole permission
    verb: Verb,
    resource: str,
    *,
    group: str = GROUP,
    name: str = "",
    namespace: Place = "",
    can_watch: bool = False,
) -> dict[str, RoutePermission]:
    """Return the option for a handler."""
    permission = Permission(verb, resource, group)
    return {PERMISSION: RoutePermission(permission, name, namespace, can_watch)}


PUBLIC_ROUTE: Final = {PERMISSION: RoutePermission(PUBLIC)}
"""The option for a route that everybody may use, also while access control is on."""


class _Placed(msgspec.Struct):
    namespace: str = ""


_placed = msgspec.json.Decoder(_Placed)


async def attributes_of(declared: RoutePermission, request: Request[Any, Any, Any]) -> Attributes:
    """Return what a request wants to do."""
    permission = declared.permission
    query: dict[str, list[str]] = {}
    text = request.scope["query_string"]
    if text and (declared.can_watch or declared.namespace == "query"):
        query = parse_qs(text.decode("latin-1"))
    if declared.can_watch and "watch" in query and not is_false(query["watch"][-1]):
        permission = msgspec.structs.replace(permission, verb="watch")
    namespace = ""
    if declared.namespace:
        given = query.get("namespace", [""])[-1].strip()
        if declared.namespace == "body":
            given = await _namespace_in_body(request)
        elif declared.namespace == "path":
            given = str(request.path_params["namespace"])
        namespace = namespace_wanted(given)
    name = str(request.path_params[declared.name]) if declared.name else ""
    return Attributes(permission, namespace, name)


async def _namespace_in_body(request: Request[Any, Any, Any]) -> str:
    """Return the namespace of a new object. The handler refuses a body that is not valid."""
    content_type = headers_of(request.scope).get(b"content-type", b"").decode("latin-1")
    try:
        return _placed.decode(to_utf8(await request.body(), content_type)).namespace
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return ""
