"""The leader's task that keeps an `Application` for each application that has revisions."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.applications.names import APPLICATION_LABEL
from decube.kit.errors import DecubeError
from decube.kube.kinds import CONFIG_MAPS
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.applications.needs import ApplicationsNeeds
    from decube.kit.clock import Clock

_RETRY_S: Final = 5.0
_FAILURES_TOLERATED: Final = 5


class ApplicationRecorder:
    """Calls `record` with the namespace and the name of an application whose revisions change."""

    def __init__(
        self, needs: ApplicationsNeeds, record: Callable[[str, str], Awaitable[None]], clock: Clock
    ) -> None:
        self._needs, self._write, self._clock = needs, record, clock
        self._failures: dict[tuple[str, str], tuple[int, str]] = {}
        """By namespace and name: how often its write has failed in a row, and the last reason."""

    async def run(self) -> None:
        """Record all applications, and then each that changes, until cancelled."""
        await self._needs.wait_until_ready()
        pending: set[tuple[str, str]] = set()
        changed = asyncio.Event()

        def notify(namespace: str, name: str) -> None:
            pending.add((namespace, name))
            changed.set()

        try:
            async with asyncio.TaskGroup() as tasks:
                watch = self._needs.listers.watch_label(CONFIG_MAPS, APPLICATION_LABEL, notify)
                tasks.create_task(watch, name="application-revisions")
                while True:
                    await changed.wait()
                    changed.clear()
                    while pending:
                        await self._record(pending.pop())
                    if self._failures:
                        await self._clock.sleep(_RETRY_S)
                        for key in self._failures:
                            notify(*key)
        finally:
            self._failures.clear()

    async def _record(self, key: tuple[str, str]) -> None:
        try:
            await self._write(*key)
        except DecubeError as error:
            count, _ = self._failures.get(key, (0, ""))
            self._failures[key] = (count + 1, error.message)
        else:
            self._failures.pop(key, None)

    async def find_problems(self) -> list[Problem]:
        """Return the `Application`s that cannot be written."""
        return [
            Problem(
                kind="Application",
                resource="applications",
                group="apps.decube.io",
                namespace=namespace,
                name=name,
                severity="warning",
                reason="NotRecorded",
                message=f"its files and domains cannot be recorded: {reason}",
                next_step="remove what rejects the write, such as a quota or a webhook",
            )
            for (namespace, name), (count, reason) in self._failures.items()
            if count > _FAILURES_TOLERATED
        ]
