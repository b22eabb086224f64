"""Permissions and request attributes: a verb on a resource, as in Kubernetes' RBAC.

Every route and every RPC declares its permission; a test rejects one without. The attributes of a
request add the namespace and the name.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.model.names import ALL_NAMESPACES, NAMESPACE_DEFAULT

Verb = Literal[
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "use",
    "bind",
    "escalate",
    "impersonate",
]

GROUP: Final = "decube"
"""The API group of DeCube's own resources. Pods are in Kubernetes' core group, ""."""


class Permission(msgspec.Struct, frozen=True):
    """A verb on a kind of object. `resource` can have a subresource, like `pods/log`."""

    verb: Verb
    resource: str
    group: str = GROUP


class LimitedPermission(Permission, frozen=True):
    """The permission of a route that admits everybody in guarded mode, and limits them itself.

    Roles treat it like any other. Other routes with the same verb and resource stay guarded.
    """


class Attributes(msgspec.Struct, frozen=True):
    """The action to authorize, like `authorizer.Attributes`. No namespace means cluster-wide.

    `path` is set for a URL that is not a resource, such as `/version`; then only the verb counts.
    """

    permission: Permission
    namespace: str = ""
    name: str = ""
    path: str = ""

    def __str__(self) -> str:
        """Name the action in a message."""
        permission = self.permission
        if self.path:
            return f"{permission.verb} {self.path}"
        group = f".{permission.group}" if permission.group else ""
        name = f" {self.name}" if self.name else ""
        where = f" in namespace {self.namespace}" if self.namespace else ""
        return f"{permission.verb} {permission.resource}{group}{name}{where}"


def requested_namespace(given: str) -> str:
    """Normalize a request's namespace for `Attributes`: "" for all, `default` if it is empty."""
    return "" if given == ALL_NAMESPACES else given or NAMESPACE_DEFAULT


PUBLIC: Final = Permission("get", "public")
"""Routes for everybody: health checks, the index, the documentation."""


def denial_message(user: str, attributes: Attributes) -> str:
    """Return kube-apiserver's message for a request that the user is not authorized to make."""
    permission, namespace = attributes.permission, attributes.namespace
    scope = f'in the namespace "{namespace}"' if namespace else "at the cluster scope"
    return (
        f'User "{user}" cannot {permission.verb} resource "{permission.resource}" in API group '
        f'"{permission.group}" {scope}'
    )
