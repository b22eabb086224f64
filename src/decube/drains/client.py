"""Asks the leader for a drain, and reads its record. Commands and the updaters of machines use it.

Another Kubernetes has no such leader, and neither has a cluster with a server before 0.9.0. There
the same steps run in this process, with a record in memory, and end with it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

import msgspec
from msgspec.structs import replace

from decube.drains.preview import preview_drain
from decube.drains.steps import NodeDrain
from decube.drains.types import DRAINS_PATH, OLD_SERVER, Drain, DrainPreview, DrainProgress
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, NotFound
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.drains.types import DrainRequest

_REQUEST_S_MAX: Final = 60.0
"""A server also plans the moves of volumes."""
_SILENCE_S_MAX: Final = 300.0
"""A leader touches the record of its drain twice a minute, and resumes none that is this old."""
_WAIT_S: Final = 0.5
_CLOCK: Final = SystemClock()


class StartedDrain(Protocol):
    """A drain that was asked for. `record` is as it was read last."""

    record: Drain

    async def read_next(self) -> Drain:
        """Give the drain a moment to change, and return its record. Raises `DecubeError`."""
        ...

    async def cancel(self) -> None:
        """End the drain, unless it has ended. The node stays cordoned. Raises `DecubeError`."""
        ...


async def request_preview(api: KubernetesClient, node: str, request: DrainRequest) -> DrainPreview:
    """Return what a drain would do now. Raises `DecubeError`."""
    preview = await _post(api, f"{DRAINS_PATH}/{node}/preview", request, DrainPreview)
    return preview or await preview_drain(api, node, request)


async def request_drain(api: KubernetesClient, node: str, request: DrainRequest) -> StartedDrain:
    """Start a drain. Raises `DecubeError`, such as `Invalid` if a pod blocks it."""
    if record := await _post(api, f"{DRAINS_PATH}/{node}", request, Drain):
        return LeaderDrain(api, record)
    preview = await preview_drain(api, node, request)
    preview.require_unblocked()
    return LocalDrain(api, node, request, DrainProgress(moves=preview.moves))


async def _post[T](
    api: KubernetesClient, path: str, request: DrainRequest, result: type[T]
) -> T | None:
    """Return the response, or None if the cluster's leader cannot run drains."""
    # Another Kubernetes denies an unknown path, which would look like a missing permission.
    if "decubeVersion" not in await api.call("GET", "/version"):
        return None
    try:
        response = await api.with_timeout(_REQUEST_S_MAX).call("POST", path, request)
    except NotFound as error:
        if "resource" in error.details:  # The node is missing, and not the route.
            raise
        return None
    except Conflict as error:
        if error.details.get("reason") != OLD_SERVER:
            raise
        return None
    return msgspec.convert(response, result)


class LeaderDrain:
    """A `StartedDrain` that the leader runs. It continues without this process."""

    def __init__(self, api: KubernetesClient, record: Drain) -> None:
        self.record = record
        self._api = api
        self._path = f"{DRAINS_PATH}/{record.node}/{record.id}"
        self._changed_s = _CLOCK.monotonic_s()

    async def read_next(self) -> Drain:
        """Read the record. It gives up if no leader works on it, as after a rollback."""
        record = msgspec.convert(await self._api.call("GET", f"{self._path}?wait"), Drain)
        if record != self.record:
            self.record, self._changed_s = record, _CLOCK.monotonic_s()
        elif record.is_active and _CLOCK.monotonic_s() - self._changed_s > _SILENCE_S_MAX:
            raise DecubeError(f"no leader has worked on the drain for {_SILENCE_S_MAX:g} s")
        return record

    async def cancel(self) -> None:
        """Let the leader stop."""
        if self.record.is_active:
            with suppress(Conflict, NotFound):  # It has ended meanwhile.
                await self._api.call("POST", f"{self._path}/cancel")


class LocalDrain:
    """A `StartedDrain` that runs as a task of this process."""

    def __init__(
        self, api: KubernetesClient, node: str, request: DrainRequest, progress: DrainProgress
    ) -> None:
        now = _CLOCK.now()
        self.record = Drain(
            id=node,
            namespace="",
            namespace_uid="",
            user="",
            created_at=now,
            updated_at=now,
            node=node,
            request=request,
        )
        steps = NodeDrain(api, node, request, self._save, _CLOCK)
        self._task = asyncio.create_task(steps.run(progress), name="drain")

    async def read_next(self) -> Drain:
        """Read the record."""
        await asyncio.wait([self._task], timeout=_WAIT_S)
        if self._task.done():
            error = self._task.exception()
            if error is not None and not isinstance(error, DecubeError):
                raise error
            self.record = self.record.ended_with(error)
        return self.record

    async def cancel(self) -> None:
        """Stop the task."""
        await cancel_and_wait(self._task)

    async def _save(self, progress: DrainProgress) -> None:
        self.record = replace(self.record, progress=progress)
