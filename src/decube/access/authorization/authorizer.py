"""The RBAC authorizer of all APIs.

A decision depends only on the stored roles and bindings, and is cached until one changes.
Members of `system:masters` may do everything, also while the store is unreachable. All users may
use what is public.
"""

from __future__ import annotations

import asyncio
from functools import cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.built_in import BuiltInPolicies
from decube.access.authorization.escalation import check_escalation
from decube.access.authorization.policies import PolicyCaches
from decube.access.authorization.resolver import RuleResolver, denial, executor_of
from decube.access.authorization.rules import EVERYTHING
from decube.access.authorization.types import RoleRef, Subject
from decube.access.freshness import FreshnessChecker
from decube.access.permissions import PUBLIC
from decube.access.users import ADMINISTRATORS, EXECUTOR_PREFIX
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.authorization.rules import Rule
    from decube.access.authorization.types import AnyBinding, AnyRole
    from decube.access.permissions import Attributes, Permission
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

_SYSTEM_CLOCK: Final = SystemClock()


class Grant(msgspec.Struct, frozen=True):
    """A subject, with the binding and role that allow it an action.

    Without a namespace, the binding is a ClusterRoleBinding. Without a binding, the permission is
    built in.
    """

    subject: Subject
    binding: str = ""
    namespace: str = ""
    role: RoleRef | None = None


class Authorizer:
    """Authorizes requests by RBAC. Used on one event loop, while `run` watches the store."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        staleness_s_max: float,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self.policies = PolicyCaches(store, unreadable, clock)
        self._resolver = RuleResolver(self.policies)
        self._freshness = FreshnessChecker(store, self.policies.caches, staleness_s_max, clock)
        self._built_in = BuiltInPolicies(store, self.policies, unreadable, clock)

    async def run(self) -> None:
        """Watch roles and bindings, and reconcile the built-in ones, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.policies.run())
            tasks.create_task(self._freshness.run())
            tasks.create_task(self._built_in.run())

    @property
    def is_behind(self) -> bool:
        """Whether the cached roles and bindings lack changes of the store."""
        return self._freshness.is_behind

    async def compare(self) -> None:
        """Wait until the cached roles and bindings have caught up with the store."""
        await self._freshness.compare()

    def check_freshness(self) -> None:
        """Raise `Unavailable` while the cached roles and bindings are unknown or too old."""
        self._freshness.check()

    async def wait_until_ready(self) -> None:
        """Wait until the caches have synced and the built-in policies are stored."""
        await self.policies.wait_until_loaded()
        await self._built_in.wait_until_complete()
        await self._freshness.wait_until_confirmed()

    @property
    def version(self) -> int | None:
        """A counter for invalidating cached decisions. None while the policies are stale."""
        try:
            self._freshness.check()
        except Unavailable:
            return None
        return self.policies.changes

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied` unless RBAC allows a user an action. The error suggests a role.

        Raises `Unavailable` while the policies are unknown or too old.
        """
        if not self.allows(user, action):
            raise denial(self._resolver, user, action)

    def allows(self, user: User, action: Attributes) -> bool:
        """Return whether a user is allowed an action. Raises `Unavailable` like `check`."""
        if ADMINISTRATORS in user.groups or action.permission == PUBLIC:
            return True
        self._freshness.check()
        namespace = "" if action.path else action.namespace
        return self._resolver.rules_of(user, namespace).allows(action)

    def allows_any_object(self, user: User, permission: Permission) -> bool:
        """Return whether a user has a permission in some namespace, or for some name."""
        return ADMINISTRATORS in user.groups or self._resolver.allows_any_object(user, permission)

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return a user's rules in a namespace, or with "" the cluster-wide ones."""
        if ADMINISTRATORS in user.groups:
            return EVERYTHING
        self._freshness.check()
        return self._resolver.rules_of(user, namespace).rules

    def namespaces_of(self, user: User) -> Sequence[str]:
        """Return the namespaces in which a user has a RoleBinding, sorted."""
        self._freshness.check()
        return self._resolver.namespaces_of(user)

    def home_namespaces(self, user: User) -> Sequence[str]:
        """Return the namespaces of a user who has roles only in those, such as a team's member."""
        return () if ADMINISTRATORS in user.groups else self._resolver.home_namespaces(user)

    def rules_of_role(self, role: RoleRef, namespace: str) -> Sequence[Rule]:
        """Return the rules of the role that a binding in a namespace refers to, if it exists."""
        rules = self._resolver.rules_of_role(role, namespace)
        return () if rules is None else rules.rules

    def who_can(self, action: Attributes) -> Sequence[Grant]:
        """Return all subjects that are allowed an action, each with its binding."""
        self._freshness.check()
        grants = [Grant(Subject("Group", ADMINISTRATORS))]
        if executor := executor_of(action):
            grants.append(Grant(Subject("User", f"{EXECUTOR_PREFIX}{executor}")))
        allows = cache(lambda rules: rules is not None and rules.allows(action))
        for binding in self.policies.bindings():
            if binding.namespace and (action.path or binding.namespace != action.namespace):
                continue
            if allows(self._resolver.rules_of_role(binding.role, binding.namespace)):
                grants += [
                    Grant(subject, binding.name, binding.namespace, binding.role)
                    for subject in binding.subjects
                ]
        return grants

    def check_write(
        self, user: User, obj: AnyRole | AnyBinding, old: AnyRole | AnyBinding | None = None
    ) -> None:
        """Raise `Denied` if a role or binding would grant more than its writer has.

        `old` is the stored object. Also raises `NotFound` for a binding to a missing role, and
        `Invalid` for a binding that changes its role.
        """
        if ADMINISTRATORS not in user.groups:
            self._freshness.check()
        check_escalation(self._resolver, user, obj, old)
