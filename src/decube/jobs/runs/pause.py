"""Pauses jobs while this store is the target of a migration, whose source still runs them.

The leader's tasks of jobs wait, and executors are rejected, also those whose sessions were copied.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.model.problems import Problem
from decube.model.reserved_keys import JOBS_PAUSED_KEY
from decube.objects.cache import Cache
from decube.store.pages import has_rows
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store

_KEY: Final = KeyRange(JOBS_PAUSED_KEY)
_PROBLEM: Final = Problem(
    kind="Store",
    resource="keys",
    name="migration",
    severity="error",
    reason="JobsPaused",
    message="jobs are paused, because this store is the target of an unfinished migration",
    next_step="finish `decube migrate`, or stop the servers of its source and delete the key "
    + JOBS_PAUSED_KEY.decode(),
)


class MigrationPause:
    """Watches the key with which a migration pauses jobs."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.cache: Cache[bytes] = Cache(store, _KEY, view=lambda row: row.key)

    @property
    def allows_jobs(self) -> bool:
        """Whether jobs are known not to be paused."""
        return bool(self.cache.revision) and not len(self.cache)

    async def run_when_known(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run a task that would otherwise sleep after the server's start, until its next poll."""
        await self.cache.wait_until_loaded()
        await task()

    async def check(self) -> None:
        """Raise `Unavailable` while jobs are paused."""
        if not self.allows_jobs and await has_rows(self._store, _KEY, serializable=False):
            raise Unavailable(_PROBLEM.message, hint=_PROBLEM.next_step)

    async def problems(self) -> list[Problem]:
        """Report the pause, which outlasts an abandoned migration, and is in its snapshots."""
        await self.cache.wait_until_loaded()
        return [_PROBLEM] if len(self.cache) else []
