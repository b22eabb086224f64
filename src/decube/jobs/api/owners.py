"""Decides whether schedules, triggers and sources may still act for the users who own them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.access.authentication.bearer_tokens.revoked_users import without_revoked_groups
from decube.access.permissions import Attributes, Permission
from decube.jobs.namespaces import namespace_of, short_name
from decube.kit.errors import Denied, Unauthenticated

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.jobs.schedules.types import Schedule
    from decube.store.protocol import Store

_CREATE_RUNS: Final = Permission("create", "runs")
_CREATE_SCHEDULES: Final = Permission("create", "schedules")
_UPDATE_SCHEDULES: Final = Permission("update", "schedules")


class Owners:
    """Checks stored owners against the current tokens and roles. Methods raise `Denied`."""

    def __init__(self, store: Store, guard: Guard) -> None:
        self._store = store
        self._guard = guard

    async def current(self, owner: User) -> User:
        """Return an owner without the groups that revocations have taken away."""
        return await without_revoked_groups(self._store, owner) if self._guard.is_on else owner

    async def of_schedule(self, schedule: Schedule) -> User:
        """Return the user of a schedule's next run.

        As with a CronJob, the right to write the schedule is enough.
        """
        owner, job = await self.current(schedule.spec.owner), schedule.spec.job
        if not self._guard.is_on:
            return owner
        namespace = namespace_of(job)
        for action in (
            Attributes(_CREATE_RUNS, namespace, short_name(job)),
            Attributes(_CREATE_SCHEDULES, namespace),
            Attributes(_UPDATE_SCHEDULES, namespace, short_name(schedule.metadata.name)),
        ):
            with suppress(Denied, Unauthenticated):
                self._guard.check(owner, action)
                return owner
        raise Denied(f"its owner {owner.name} may no longer run job {job}", user=owner.name)
