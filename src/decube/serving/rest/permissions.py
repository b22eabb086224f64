"""The permission that each route declares, and the authorization attributes of a request to it.

    @get("/api/v1/pods/{name}", needs("get", "pods", group="", name="name", namespace="query"))

It is a required argument of every route, so none can be left open by mistake. Routes below
`/decube/v1/` can also have the other kinds of permissions, for machines and for protocols.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, replace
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
    from collections.abc import Callable, Mapping

    from decube.access.users import User
    from decube.serving.rest.request import Request

    IdentityTest = Callable[[User, Mapping[str, str]], bool]
    """Gets the user, and the parameters of the path."""

NamespaceSource = Literal["", "query", "body", "path"]
PermissionKind = Literal["role", "identity", "cluster-admin", "handler", "credential"]
_NO_RESOURCE: Final = Permission("get", "", "")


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
    _: KW_ONLY
    kind: PermissionKind = "role"
    admits: IdentityTest | None = None
    """Whom the route serves without a role."""
    description: str = ""
    audited_as: Permission | None = None
    """What the audit log names, if that is not `permission`."""

    @property
    def authenticates_user(self) -> bool:
        """Whether the request's credential is that of a user, and is checked before the handler."""
        return self.kind != "credential" and self.permission != PUBLIC

    def unless(self, description: str, admits: IdentityTest) -> RoutePermission:
        """Also serve those whom `admits` accepts, such as "a node"."""
        return replace(self, description=description, admits=admits)

    def audited(self, verb: Verb, resource: str) -> RoutePermission:
        """Name another action in the audit log, of the group `decube`."""
        return replace(self, audited_as=Permission(verb, resource))

    def audited_by_path(self) -> RoutePermission:
        """Name the path in the audit log, so that a policy can omit the route alone."""
        return replace(self, audited_as=_NO_RESOURCE)

    def __str__(self) -> str:
        """Say who may use the route, for the references."""
        if self.kind == "cluster-admin":
            return "the role `cluster-admin`"
        if self.kind != "role":
            return self.description
        if self.permission == PUBLIC:
            return "nothing"
        needed = f"`{Attributes(self.permission)}`"
        return f"{needed}, or {self.description}" if self.admits else needed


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


def needs_identity(description: str, admits: IdentityTest) -> RoutePermission:
    """Declare that only certain users may call, such as 'the agent of node "{node}"'."""
    return RoutePermission(_NO_RESOURCE, kind="identity", admits=admits, description=description)


def needs_cluster_admin(action: str) -> RoutePermission:
    """Declare that only a user who may do everything can do something, like "retire machines"."""
    return RoutePermission(_NO_RESOURCE, kind="cluster-admin", description=action)


def needs_own_credential(description: str) -> RoutePermission:
    """Declare that the handler itself authenticates the request, as with "a join token"."""
    return RoutePermission(_NO_RESOURCE, kind="credential", description=description)


def authorized_by_handler(description: str) -> RoutePermission:
    """Declare that the handler authorizes the user, because that depends on the objects."""
    return RoutePermission(_NO_RESOURCE, kind="handler", description=description)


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
    except msgspec.DecodeError, RecursionError:
        return ""
