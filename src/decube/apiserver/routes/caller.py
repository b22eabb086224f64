"""The client of a declared route: its permissions, its body, and what the audit log says of it."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import ANONYMOUS
from decube.apiserver.http.request_info import ResourceRequest
from decube.kit.offload import estimate_json_cost, offload
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import ResourceKind, built_in_kinds
from decube.serving.rest.transport.connection import admit

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.access.permissions import Permission
    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.serving.open_streams import Permit
    from decube.serving.rest.routing import Route

_VALUES_PER_UNIT: Final = 10
"""For `kit.offload`: decoding alone is much faster than the slowest step of a request."""


class ApiCaller:
    """The API server's `RouteCaller`, which describes the methods."""

    def __init__(self, request: ApiRequest, route: Route, access: ApiServerAccessControl) -> None:
        self._request = request
        self._route = route
        self._access = access

    @property
    def user(self) -> User:
        """The user, after any impersonation."""
        return self._request.user or ANONYMOUS

    def authorize_route(self, parameters: Mapping[str, str]) -> None:
        """Check the permission that the route declares. Raises `StatusError`."""
        required = self._route.permission
        namespace = parameters["namespace"] if required.namespace else ""
        name = parameters[required.name] if required.name else ""
        if required.audited_as is not None and required.audited_as.resource:
            self._request.audited_target = _target_of(required.audited_as, namespace, name)
        if not required.authenticates_user or required.kind == "handler":
            return
        if required.admits is not None and required.admits(self.user, parameters):
            return
        if required.kind == "identity":
            expected = required.description.format_map(parameters)
            raise StatusError("Forbidden", f'"{self.user.name}" is not {expected}')
        if required.kind == "cluster-admin":
            self._access.require_cluster_admin(self.user, required.description)
            return
        if required.audited_as is None:
            self._request.audited_target = _target_of(required.permission, namespace, name)
        self.require(required.permission, namespace, name)

    def require(self, permission: Permission, namespace: str = "", name: str = "") -> None:
        """Require a permission, also for as long as the response streams."""
        target = _target_of(permission, namespace, name)
        self._access.authorize(self.user, target)
        self._request.required_targets += (target,)

    def is_allowed(self, permission: Permission, namespace: str = "", name: str = "") -> bool:
        """Return whether the user has a permission."""
        try:
            self._access.authorize(self.user, _target_of(permission, namespace, name))
        except StatusError:
            return False
        return True

    def set_subject(self, name: str) -> None:
        """Name the object for the audit log."""
        self._request.object_name = name

    def set_details(self, details: str) -> None:
        """Tell the audit log what the request does."""
        self._request.audited_details = details

    def set_user(self, user: User, permit: Permit) -> None:
        """Set whom the route's own credential identifies."""
        self._request.user = user
        self._request.new_permit = lambda _: permit
        admit(self._request.scope, user)

    def header(self, name: bytes) -> str:
        """Return the value of a header, or ""."""
        return self._request.header(name)

    async def read_body[T: msgspec.Struct](self, body_type: type[T]) -> T:
        """Read a JSON body. Raises `StatusError`."""
        return await _decode(await self._read_json(), body_type)

    async def read_optional_body[T: msgspec.Struct](self, body_type: type[T]) -> T | None:
        """Read a JSON body, or return None for an empty one. Raises `StatusError`."""
        content = await self._read_json()
        return await _decode(content, body_type) if content else None

    def body_chunks(self) -> AsyncIterator[bytes]:
        """Yield a binary body as it arrives."""
        return self._request.body_chunks()

    async def _read_json(self) -> bytes:
        return await self._request.read_decompressed_body(self._route.body_bytes_max)


async def _decode[T: msgspec.Struct](content: bytes, body_type: type[T]) -> T:
    cost = estimate_json_cost(content) // _VALUES_PER_UNIT
    try:
        return await offload(cost, lambda: msgspec.json.decode(content, type=body_type))
    except (ValueError, RecursionError) as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error


def _target_of(permission: Permission, namespace: str, name: str) -> ResourceRequest:
    resource, _, subresource = permission.resource.partition("/")
    kind = _kind_of(permission.group, resource)
    return ResourceRequest(kind, permission.verb, namespace, name, subresource)


@cache
def _kind_of(group: str, resource: str) -> ResourceKind:
    """Return a built-in kind, which the node authorizer knows, or else one with these names."""
    for kind in built_in_kinds():
        if (kind.group, kind.resource) == (group, resource):
            return kind
    return ResourceKind(
        group=group, version="v1", resource=resource, kind="", is_namespaced=True, verbs=()
    )
