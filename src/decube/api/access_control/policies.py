"""Reads and writes RBAC roles and bindings, and prevents privilege escalation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
import structlog

from decube.access.authorization.grants import Grants
from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    ROLE_BINDINGS,
    ROLES,
    validate_selector_labels,
    with_default_api_groups,
)
from decube.access.authorization.root_on_nodes import find_way_to_root
from decube.access.authorization.types import ClusterRole, ClusterRoleBinding, RoleBinding, RoleRef
from decube.access.authorization.withdrawal import only_withdraws
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.objects.objects import NO_COMPANIONS, WITHDRAWAL, Objects
from decube.objects.pagination import ListQuery, Page
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from decube.access.authorization.types import AnyBinding, AnyRole, Subject
    from decube.access.control import AccessControl
    from decube.access.users import User
    from decube.model.names import Namespace
    from decube.objects.codec import UnreadableRows
    from decube.objects.kind import Kind
    from decube.objects.pagination import Page
    from decube.store.protocol import Store

KINDS: Final[dict[str, Kind[Any]]] = {
    kind.resource: kind for kind in (ROLES, CLUSTER_ROLES, ROLE_BINDINGS, CLUSTER_ROLE_BINDINGS)
}
_log = structlog.get_logger("decube.access")


class Applied(NamedTuple):
    """A stored role or binding, and whether it is new."""

    item: AnyRole | AnyBinding
    is_new: bool


class Policies:
    """Reads and writes the RBAC roles and bindings of a store."""

    def __init__(self, store: Store, unreadable: UnreadableRows, control: AccessControl) -> None:
        self._store = store
        self._unreadable = unreadable
        self._control = control
        clock, ids = SystemClock(), RandomIds()
        self._objects: dict[str, Objects[Any]] = {
            name: Objects(store, kind, unreadable, clock=clock, ids=ids)
            for name, kind in KINDS.items()
        }

    async def get(self, resource: str, namespace: str, name: str) -> AnyRole | AnyBinding:
        """Read a role or binding. Raises `NotFound`."""
        item: AnyRole | AnyBinding = await self._objects[resource].get(namespace, name)
        return item

    async def list(
        self, resource: str, namespace: Namespace | None, continue_token: str
    ) -> Page[Any]:
        """Read a page of one namespace, or with None of all namespaces."""
        query = ListQuery(namespace=namespace, continue_token=continue_token)
        return await self._objects[resource].list(query)

    async def apply(self, user: User, resource: str, item: AnyRole | AnyBinding) -> Applied:
        """Create or replace a role or binding. Raises `Invalid`, and `Denied` for an escalation."""
        if isinstance(item, RoleBinding | ClusterRoleBinding):
            item = with_default_api_groups(item)
        KINDS[resource].check(item)
        objects, is_new = self._objects[resource], True
        authorizer = await self._control.authorization()

        def apply_changes(stored: Any) -> Any:  # noqa: ANN401 - an object of the kind
            authorizer.check_write(user, item, stored)
            metadata = msgspec.structs.replace(
                stored.metadata,
                labels=item.metadata.labels,
                annotations=item.metadata.annotations,
            )
            changed = msgspec.structs.replace(item, metadata=metadata)
            return stored if changed == stored else changed

        authorizer.check_write(user, item)
        companions = WITHDRAWAL if await _is_withdrawal(objects, item) else NO_COMPANIONS
        try:
            written = await objects.create(item, companions=companions)
        except AlreadyExists:
            is_new = False
            name, namespace = item.metadata.name, item.metadata.namespace
            written = await objects.update(namespace, name, apply_changes, companions=companions)
        if isinstance(item, ClusterRole):
            _warn_of_invalid_selector_labels(item)
        await authorizer.policies.wait_until_seen(written)
        return Applied(written, is_new)

    async def delete(self, resource: str, namespace: str, name: str) -> bool:
        """Delete a role or binding, and return whether it existed. Built-in ones are recreated."""
        existed = await self._objects[resource].delete(namespace, name)
        if self._control.authorizer is not None:
            kind = KINDS[resource]
            current = await self._store.range(RangeRequest(range=kind.scope(), limit=1))
            await self._control.authorizer.policies.wait_until(kind.type, current.revision)
        return existed

    async def grant(self, user: User, role: str, subject: Subject, namespace: str) -> str:
        """Bind a subject to a ClusterRole; return how that leads to root on the nodes, or ""."""
        authorizer = await self._control.authorization()
        grants = Grants(self._store, authorizer, self._unreadable)
        await grants.grant(user, role, subject, namespace)
        return await self.find_way_to_root(role, namespace)

    async def find_way_to_root(self, role: str, namespace: str) -> str:
        """Return how a ClusterRole in a namespace leads to root on the nodes, or ""."""
        authorizer = await self._control.authorization()
        return await find_way_to_root(
            self._store, authorizer, RoleRef("ClusterRole", role), namespace
        )

    async def revoke(self, role: str, subject: Subject, namespace: str) -> int:
        """Remove a subject from the bindings of a ClusterRole; return how many changed."""
        authorizer = await self._control.authorization()
        grants = Grants(self._store, authorizer, self._unreadable)
        return await grants.revoke(role, subject, namespace)


async def _is_withdrawal(objects: Objects[Any], item: AnyRole | AnyBinding) -> bool:
    """Return whether an object only narrows the stored one, which a full store accepts."""
    try:
        return only_withdraws(await objects.get(item.metadata.namespace, item.metadata.name), item)
    except NotFound:
        return False


def _warn_of_invalid_selector_labels(role: ClusterRole) -> None:
    try:
        validate_selector_labels(role)
    except Invalid as error:
        _log.warning(
            "a cluster role selects by a label that no role can have, which Kubernetes rejects",
            role=role.metadata.name,
            error=str(error),
        )
