"""Whether clients can use the Kubernetes API: their roles are known, and the first objects exist.

The objects are created by the leader, after its listeners are open. Pods need the service account,
and what runs in them the Service.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.model.kinds import kind_of
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.serving.node_info import NodeInfoSource
    from decube.store.protocol import Store

_KEYS: Final = (
    kind_of("v1", "Namespace").key("", "default"),
    kind_of("v1", "ServiceAccount").key("default", "default"),
    kind_of("v1", "Service").key("default", "kubernetes"),
)
_LOOK_S: Final = 0.02
_START_S_MAX: Final = 10.0
"""How long the start of a server waits. Without a leader, the objects can be missing for longer."""
_log = structlog.get_logger("decube.kubernetes")


class Readiness:
    """Becomes ready once, while `run` runs. `roles` returns when the roles are known.

    `server` has the health that probes report in addition.
    """

    def __init__(
        self,
        store: Store,
        roles: Callable[[], Awaitable[None]],
        clock: Clock,
        server: NodeInfoSource | None = None,
    ) -> None:
        self.server = server
        self._store = store
        self._roles = roles
        self._clock = clock
        self._ready = asyncio.Event()

    @property
    def is_ready(self) -> bool:
        """Whether the first request of any user works."""
        return self._ready.is_set()

    async def wait_until_ready(self) -> None:
        """Return when the API is ready, or after a limited time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_START_S_MAX):
                await self._ready.wait()
        if not self.is_ready:
            _log.warning("the Kubernetes API is not ready yet: its first objects are missing")

    async def run(self) -> None:
        """Look until the API is ready."""
        await self._roles()
        while not await self._has_objects():
            await self._clock.sleep(_LOOK_S)
        self._ready.set()

    async def _has_objects(self) -> bool:
        try:
            for key in _KEYS:
                request = RangeRequest(range=KeyRange(key), count_only=True)
                if not (await self._store.range(request)).count:
                    return False
        except DecubeError:
            return False
        return True
