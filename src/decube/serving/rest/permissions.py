"""The permission that each route declares, and the authorization attributes of a request to it.

    @get("/api/v1/pods/{name}", needs("get", "pods", group="", name="name", namespace="query"))

It is a required argument of every route, so none can be left open by mistake.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.access.permissions import (
    GROUP,
    PUBLIC,
    Attributes,
    LimitedPermission,
    Permission,
    Verb,
    requested_namespace,
)
from decube.serving.rest.bodies import to_utf8
from decube.serving.rest.headers import headers_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.serving.rest.request import Request

NamespaceSource = Literal["", "query", "body", "path"]


@dataclass(frozen=True, slots=True)
class RoutePermission:
    """A permission, and where a request names the object.

    `name` is a path parameter. The namespace is in the query, in the JSON body, or the path
    parameter `namespace`. A route that can also watch needs the verb `watch` for that.
    """

    permission: Permission
    name: str = ""
    namespace: NamespaceSource = ""
    can_watch: bool = False


def needs(  # noqa: PLR0913 - it declares a whole permission
    verb: Verb,
    resource: str,
    *,
    group: str = GROUP,
    name: str = "",
    namespace: NamespaceSource = "",
    can_watch: bool = False,
    is_limited: bool = False,
) -> RoutePermission:
    """Declare the permission that a route requires; see `LimitedPermission` for `is_limited`."""
    permission = (LimitedPermission if is_limited else Permission)(verb, resource, group)
    return RoutePermission(permission, name, namespace, can_watch)


PUBLIC_ROUTE: Final = RoutePermission(PUBLIC)
"""The permission of a route that everybody may use, also while access control is on."""


class _NamespaceField(msgspec.Struct):
    namespace: str = ""


_namespace_decoder = msgspec.json.Decoder(_NamespaceField)


async def attributes_of(
    required: RoutePermission, request: Request, query: Mapping[str, Any]
) -> Attributes:
    """Return the authorization attributes of a request: permission, namespace and name.

    `query` has the parsed values that the handler receives.
    """
    permission, scope = required.permission, request.scope
    if required.can_watch and query.get("watch"):
        permission = msgspec.structs.replace(permission, verb="watch")
    namespace = ""
    if required.namespace == "query":
        namespace = requested_namespace(query.get("namespace", ""))
    elif required.namespace == "body":
        namespace = requested_namespace(await _namespace_in_body(request))
    elif required.namespace == "path":
        namespace = requested_namespace(scope["path_params"]["namespace"])
    name = scope["path_params"][required.name] if required.name else ""
    return Attributes(permission, namespace, name)


async def _namespace_in_body(request: Request) -> str:
    """Return the namespace of a new object. The handler rejects an invalid body."""
    content_type = headers_of(request.scope).get(b"content-type", b"").decode("latin-1")
    try:
        return _namespace_decoder.decode(to_utf8(await request.body(), content_type)).namespace
    except (msgspec.DecodeError, RecursionError):
        return ""
