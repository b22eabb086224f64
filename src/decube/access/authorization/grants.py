"""Grants and revokes ClusterRoles for single users, groups and service accounts.

`grant` adds the subject to one binding for each role and namespace, `granted:ROLE`. `revoke`
removes it from all bindings of the role there. Both return when this server applies the change.

The API must check that its user may write bindings. This module checks that users do not grant more
than they may do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from decube.access.authorization.built_in_roles import AUTO_UPDATE, BUILT_IN_BINDINGS
from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    ROLE_BINDINGS,
    validate_binding,
    with_default_api_groups,
)
from decube.access.authorization.kubernetes_policies import read_kubernetes_policies
from decube.access.authorization.types import ClusterRoleBinding, RoleBinding, RoleRef, Subject
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Exhausted, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace, validate_namespace
from decube.objects.objects import WITHDRAWAL, Objects
from decube.store.types import QUOTA

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.authorization.authorizer import Authorizer
    from decube.access.authorization.types import AnyBinding
    from decube.access.users import User
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

PREFIX: Final = "granted:"
_STANDARD_ROLES: Final = "view, edit, admin and cluster-admin"


class Grants:
    """Grants and revokes ClusterRoles on behalf of an API user."""

    def __init__(self, store: Store, authorizer: Authorizer, unreadable: UnreadableRows) -> None:
        clock, ids = SystemClock(), RandomIds()
        self._store, self._authorizer = store, authorizer
        self._cluster_bindings: Objects[Any] = Objects(
            store, CLUSTER_ROLE_BINDINGS, unreadable, clock=clock, ids=ids
        )
        self._role_bindings: Objects[Any] = Objects(
            store, ROLE_BINDINGS, unreadable, clock=clock, ids=ids
        )

    async def grant(self, user: User, role: str, subject: Subject, namespace: str = "") -> None:
        """Bind a subject to a ClusterRole, in a namespace or with "" cluster-wide.

        Raises `Denied` if it has rules that `user` lacks, `NotFound` for a missing role, and
        `Invalid`.
        """
        if subject.kind == "ServiceAccount" and subject.namespace:  # Stored bindings may have any.
            validate_namespace(subject.namespace, "subjects[0].namespace")
        kind = RoleBinding if namespace else ClusterRoleBinding
        binding = with_default_api_groups(
            kind(
                ObjectMeta(name=Name(f"{PREFIX}{role}"), namespace=Namespace(namespace)),
                role_ref=RoleRef("ClusterRole", role),
                subjects=(subject,),
            )
        )
        validate_binding(binding)
        if self._authorizer.policies.role(binding.role_ref, namespace) is None:
            raise NotFound(
                f"cluster role {role} not found", hint=f"the built-in roles are {_STANDARD_ROLES}"
            )
        self._authorizer.check_write(user, binding)

        def add(stored: AnyBinding) -> AnyBinding:
            self._authorizer.check_write(user, binding, stored)
            if any(
                member.key(namespace) == subject.key(namespace) for member in stored.subjects or ()
            ):
                return stored
            return replace(stored, subjects=(*(stored.subjects or ()), *(binding.subjects or ())))

        objects = self._objects(namespace)
        try:
            written = await objects.create(binding)
        except AlreadyExists:
            written = await objects.update(namespace, binding.metadata.name, add)
        await self._authorizer.policies.wait_until_seen(written)

    async def revoke(self, role: str, subject: Subject, namespace: str = "") -> int:
        """Remove a subject from a ClusterRole's bindings in a namespace; return their count."""
        key, removed = subject.key(namespace), 0
        built_in = _built_in_bindings_of(key, namespace)

        def remove(stored: AnyBinding) -> AnyBinding:
            metadata = stored.metadata
            if metadata.name in built_in and metadata.annotations.get(AUTO_UPDATE) != "false":
                raise Conflict(
                    f"the built-in binding {metadata.name} would get {subject.name} back",
                    hint=f'first set its annotation {AUTO_UPDATE} to "false"',
                )
            remaining = tuple(
                member for member in stored.subjects or () if member.key(namespace) != key
            )
            return stored if remaining == stored.subjects else replace(stored, subjects=remaining)

        role_ref = RoleRef("ClusterRole", role)
        bindings = list(self._authorizer.policies.bindings_of(key, namespace))
        # Built-in ones come first, so that their rejection changes nothing.
        bindings.sort(key=lambda binding: binding.name not in built_in)
        for binding in bindings:
            if binding.role == role_ref and binding.namespace == namespace:
                try:
                    await self._narrow(namespace, binding.name, remove)
                except NotFound:
                    continue
                removed += 1
        return removed

    async def _narrow(
        self, namespace: str, name: str, remove: Callable[[AnyBinding], AnyBinding]
    ) -> None:
        """Remove subjects from a binding, also if the store is full."""
        objects, policies = self._objects(namespace), self._authorizer.policies
        try:
            await policies.wait_until_seen(
                await objects.update(namespace, name, remove, companions=WITHDRAWAL)
            )
        except Exhausted as error:
            if error.details.get("reason") != QUOTA:
                raise
            # An etcd whose file is above its quota may accept only deletions.
            stored = await objects.get(namespace, name)
            if remove(stored).subjects:
                raise Exhausted(
                    f"the store is full and only deletes, but the binding {name} also has other "
                    "subjects",
                    hint="run `etcdctl defrag` and repeat this, revoke the user's tokens, or "
                    "delete the whole binding",
                    reason=QUOTA,
                ) from error
            await objects.delete(namespace, name, expected=stored.metadata.resource_version)
            await policies.wait_until(type(stored), (await self._store.status()).revision)

    def _objects(self, namespace: str) -> Objects[Any]:
        return self._role_bindings if namespace else self._cluster_bindings


def _built_in_bindings_of(subject_key: str, namespace: str) -> set[str]:
    """Return the names of the bindings to which the server would add a subject again."""
    kubernetes = read_kubernetes_policies()
    bindings: tuple[AnyBinding, ...] = (
        *BUILT_IN_BINDINGS,
        *kubernetes.cluster_role_bindings,
        *kubernetes.role_bindings,
    )
    return {
        binding.metadata.name
        for binding in bindings
        if binding.metadata.namespace == namespace
        and any(subject.key(namespace) == subject_key for subject in binding.subjects or ())
    }
