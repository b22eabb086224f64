"""Keeps probes and container starts away from the moments in which a backup has frozen pods.

A pause counts for its whole namespace, since the probe of one pod often needs another.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

_START_S_MAX: Final = 5.0
"""How long a pause waits for the containers that are starting."""
_EXEC_S: Final = 0.5
"""How long a periodic pause gives a probe or a command to start. The runtime would reject it."""


class PodPauses:
    """The pauses on one node."""

    def __init__(self) -> None:
        self._paused = Counter[str]()
        self._starting = Counter[str]()
        self._begun = Counter[str]()
        self._changed = asyncio.Event()
        self._resumed_s = 0.0

    def count(self, namespace: str) -> int:
        """Return how many pauses have begun. What a pause has overlapped proves nothing."""
        return self._begun[namespace]

    async def wait_until_resumed(self, namespace: str) -> None:
        """Wait until no pod of a namespace is frozen. The limit of the pause bounds that."""
        await self._wait_until(lambda: not self._paused[namespace])
        self._resumed_s = time.monotonic()

    @asynccontextmanager
    async def starting_container(self, namespace: str) -> AsyncIterator[None]:
        """Run a block between pauses: the runtime fails a start in a frozen cgroup."""
        await self.wait_until_resumed(namespace)
        self._starting[namespace] += 1
        try:
            yield
        finally:
            self._leave(self._starting, namespace)

    @asynccontextmanager
    async def pausing(self, namespace: str, *, is_periodic: bool = False) -> AsyncIterator[None]:
        """Run a block in which pods may be frozen.

        One that `is_periodic` is not counted: it would overlap each probe that hangs.
        """
        self._paused[namespace] += 1
        self._begun[namespace] += not is_periodic
        try:
            if is_periodic:
                await asyncio.sleep(self._resumed_s + _EXEC_S - time.monotonic())
            started = self._wait_until(lambda: not self._starting[namespace])
            await wait_at_most(started, _START_S_MAX)
            yield
        finally:
            self._leave(self._paused, namespace)

    def _leave(self, counter: Counter[str], namespace: str) -> None:
        counter[namespace] -= 1
        if not counter[namespace]:
            del counter[namespace]
        self._changed.set()
        self._changed = asyncio.Event()

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()
