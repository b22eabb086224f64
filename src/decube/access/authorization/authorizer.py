"""Decides for all APIs whether a user may do something.

The answer depends only on the stored roles and bindings, and is remembered until one changes.
Members of `system:masters` may do everything, also while the store is unreachable. All users may
use what is public.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, Self

import msgspec

from decube.access.authorization.built_in import BuiltInPolicies
from decube.access.authorization.escalation import check_write
from decube.access.authorization.evaluator import Evaluator
from decube.access.authorization.own_rules import executor_of
from decube.access.authorization.policies import Policies
from decube.access.authorization.refusal import refusal
from decube.access.authorization.rules import EVERYTHING
from decube.access.authorization.types import RoleRef, Subject
from decube.access.freshness import Freshness
from decube.access.permissions import PUBLIC
from decube.access.users import ADMINISTRATORS, EXECUTOR_PREFIX
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.access.authorization.rules import Rule
    from decube.access.authorization.types import AnyBinding, AnyRole
    from decube.access.permissions import Attributes
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.objects.unreadable import UnreadableRows
    from decube.store.protocol import Store

_READY_S_MAX: Final = 10.0
_SYSTEM_CLOCK: Final = SystemClock()


class Grant(msgspec.Struct, frozen=True):
    """A subject with the binding and role that allow it something.

    Without a namespace, the binding is a ClusterRoleBinding. Without a binding, the subject may do
    everything because of what it is.
    """

    subject: Subject
    binding: str = ""
    namespace: str = ""
    role: RoleRef | None = None


class Authorizer:
    """The evaluator. Used on one event loop, while `run` follows the store."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        staleness_s_max: float,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self.policies = Policies(store, unreadable, clock)
        self._evaluator = Evaluator(self.policies)
        self._freshness = Freshness(store, self.policies.caches, staleness_s_max, clock)
        self._built_in = BuiltInPolicies(store, self.policies, unreadable, clock)

    async def run(self) -> None:
        """Follow the stored policies and keep the built-in ones complete, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.policies.run())
            tasks.create_task(self._freshness.run())
            tasks.create_task(self._built_in.run())

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Self]:
        """Run in this context only. Raises `Unavailable` if the policies cannot be read in time."""
        task = asyncio.create_task(self.run(), name="authorization")
        try:
            try:
                async with asyncio.timeout(_READY_S_MAX):
                    await self.wait_until_ready()
            except TimeoutError as error:
                raise Unavailable("the roles cannot be read in time") from error
            yield self
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def compare(self) -> None:
        """Learn all changes of the stored policies; see `Freshness.compare`."""
        await self._freshness.compare()

    async def wait_until_ready(self) -> None:
        """Return when the policies are known, and the built-in ones stored, for the first time."""
        await self.policies.wait_until_loaded()
        await self._built_in.wait_until_complete()
        await self._freshness.wait_until_confirmed()

    @property
    def version(self) -> int | None:
        """Changes whenever a decision can change. None while the policies are too old."""
        try:
            self._freshness.check()
        except Unavailable:
            return None
        return self.policies.changes

    def check(self, user: User, wanted: Attributes) -> None:
        """Raise `Denied` if a user may not do something; it names a role that would allow it.

        Raises `Unavailable` while the policies are unknown or too old.
        """
        if not self.allows(user, wanted):
            raise refusal(self._evaluator, user, wanted)

    def allows(self, user: User, wanted: Attributes) -> bool:
        """Return whether a user may do something. Raises `Unavailable` like `check`."""
        if ADMINISTRATORS in user.groups or wanted.permission == PUBLIC:
            return True
        self._freshness.check()
        namespace = "" if wanted.path else wanted.namespace
        return self._evaluator.rules_of(user, namespace).allows(wanted)

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return what a user may do in a namespace, or with "" what it may do everywhere."""
        if ADMINISTRATORS in user.groups:
            return EVERYTHING
        self._freshness.check()
        return self._evaluator.rules_of(user, namespace).rules

    def who_can(self, wanted: Attributes) -> Sequence[Grant]:
        """Return all subjects that may do something, each with the binding that allows it."""
        self._freshness.check()
        found = [Grant(Subject("Group", ADMINISTRATORS))]
        if executor := executor_of(wanted):
            found.append(Grant(Subject("User", f"{EXECUTOR_PREFIX}{executor}")))
        for binding in self.policies.bindings():
            if binding.namespace and (wanted.path or binding.namespace != wanted.namespace):
                continue
            rules = self._evaluator.rules_of_role(binding.role, binding.namespace)
            if rules is not None and rules.allows(wanted):
                found += [
                    Grant(subject, binding.name, binding.namespace, binding.role)
                    for subject in binding.subjects
                ]
        return found

    def check_write(
        self, user: User, item: AnyRole | AnyBinding, before: AnyRole | AnyBinding | None = None
    ) -> None:
        """Raise `Denied` if a role or binding would grant more than its writer may do.

        `before` is the stored object. Also raises `NotFound` for a binding to a missing role, and
        `Invalid` for a binding that changes its role.
        """
        if ADMINISTRATORS not in user.groups:
            self._freshness.check()
        check_write(self._evaluator, user, item, before)
