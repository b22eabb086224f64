"""Policies in a store, and an authorizer that follows them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry
from tests.support.waiting import WAIT_S_MAX

from decube.access.authorization.authorizer import Authorizer
from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    ROLE_BINDINGS,
    ROLES,
)
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import (
    GROUP,
    AnyBinding,
    AnyRole,
    ClusterRole,
    ClusterRoleBinding,
    Role,
    RoleBinding,
    RoleRef,
    Subject,
)
from decube.access.permissions import Attributes, Permission
from decube.access.users import AUTHENTICATED, User
from decube.kit.clock import SystemClock
from decube.kit.ids import SequentialIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.model.metadata import Resource
    from decube.objects.kind import Kind
    from decube.store.protocol import Store

KINDS = {
    Role: ROLES,
    ClusterRole: CLUSTER_ROLES,
    RoleBinding: ROLE_BINDINGS,
    ClusterRoleBinding: CLUSTER_ROLE_BINDINGS,
}


@dataclass(frozen=True)
class Access:
    """A store with policies, and its authorizer."""

    store: Store
    authorizer: Authorizer

    def objects[T: Resource](self, kind: Kind[T]) -> Objects[T]:
        """Return the stored objects of a kind."""
        unreadable = UnreadableRows(CollectorRegistry())
        return Objects(self.store, kind, unreadable, clock=SystemClock(), ids=SequentialIds())

    async def create(self, *items: AnyRole | AnyBinding) -> None:
        """Store roles and bindings, and wait until the authorizer has them."""
        for item in items:
            created = await self.objects(KINDS[type(item)]).create(item)  # type: ignore[arg-type]
            await self.settle(created.metadata.resource_version)

    async def settle(self, revision: int) -> None:
        """Wait until the authorizer has the state of a revision."""
        for cache in self.authorizer.policies.caches:
            await asyncio.wait_for(cache.wait_until(revision), WAIT_S_MAX)


@asynccontextmanager
async def access_over(store: Store, clock: Clock | None = None) -> AsyncIterator[Access]:
    """Run an authorizer on a store, with the built-in roles."""
    authorizer = Authorizer(
        store,
        UnreadableRows(CollectorRegistry()),
        staleness_s_max=300,
        clock=clock or SystemClock(),
    )
    task = asyncio.create_task(authorizer.run())
    try:
        await asyncio.wait_for(authorizer.wait_until_ready(), WAIT_S_MAX)
        yield Access(store, authorizer)
    finally:
        task.cancel()
        await asyncio.wait([task])


def user(name: str, *groups: str) -> User:
    """Return an authenticated user."""
    return User(name=name, groups=(AUTHENTICATED, *groups), method="token")


def action(text: str, namespace: str = "", name: str = "") -> Attributes:
    """Read `get pods/log`, `create jobs.batch` or `get /version`."""
    verb, _, resource = text.partition(" ")
    if resource.startswith("/"):
        return Attributes(Permission(verb, ""), path=resource)  # type: ignore[arg-type]
    kind, _, group = resource.partition(".")
    permission = Permission(verb, kind, group)  # type: ignore[arg-type]
    return Attributes(permission, namespace, name)


def rule(verbs: str, resources: str, *names: str, group: str = "") -> Rule:
    """Return a rule from words: `rule("get list", "pods pods/log")`."""
    return Rule(tuple(verbs.split()), (group,), tuple(resources.split()), names)


def meta(name: str, namespace: str = "", **labels: str) -> ObjectMeta:
    """Return the metadata of a new object."""
    return ObjectMeta(name=Name(name), namespace=Namespace(namespace), labels=labels)


def subjects(*names: str) -> tuple[Subject, ...]:
    """Return subjects from `alice`, `group:developers` and `account:ci/builder`."""
    found = []
    for name in names:
        kind, colon, rest = name.partition(":")
        if kind == "account":
            namespace, _, account = rest.rpartition("/")
            found.append(Subject("ServiceAccount", account, namespace=namespace))
        else:
            found.append(Subject("Group", rest, GROUP) if colon else Subject("User", name, GROUP))
    return tuple(found)


def bind(role: AnyRole | str, *names: str, namespace: str = "") -> AnyBinding:
    """Return a binding of a role, or of the ClusterRole with a name, to subjects."""
    title = role if isinstance(role, str) else role.metadata.name
    ref = RoleRef("Role" if isinstance(role, Role) else "ClusterRole", title)
    kind = RoleBinding if namespace else ClusterRoleBinding
    name = f"{title}-{'-'.join(names)}".replace("/", "-")
    return kind(meta(name, namespace), role_ref=ref, subjects=subjects(*names))
