"""Passes the files of a move between two agents; `agent/backups/moves.py` is their side."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from decube.backups.protocol import (
    Chunk,
    Pass,
    Proceed,
    Progress,
    Reached,
    ReceiveTask,
    Report,
    SendTask,
    Usage,
)
from decube.kit.errors import Unavailable
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.backups.protocol import Channel, Message, VolumeSource
    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.backups.types import Move

MessageT = TypeVar("MessageT", bound="Message")
_LIVE_PASSES_MAX: Final = 3
_SHORT_PASS_S: Final = 2.0


async def copy_volumes(
    context: BackupContext,
    move: Move,
    volumes: dict[VolumeSource, str],
    stop_pods: Callable[[], Awaitable[None]],
    progress: ProgressByClaim,
) -> None:
    """Copy volumes to new ones with these names, lastly without pods. Raises `DecubeError`."""
    async with context.connect(move.source) as source, context.connect(move.target) as target:
        copy = _Copy(move, source, target, progress)

        async def work() -> None:
            await copy.prepare(volumes)
            # Each pass has only what was written during the previous one.
            for _ in range(_LIVE_PASSES_MAX):
                began_s = context.clock.monotonic_s()
                await copy.run_pass(is_last=False)
                if context.clock.monotonic_s() - began_s < _SHORT_PASS_S:
                    break
            await stop_pods()
            await copy.run_pass(is_last=True)

        await source.run(target.run(work()))


class _Copy:
    def __init__(
        self, move: Move, source: Channel, target: Channel, progress: ProgressByClaim
    ) -> None:
        self._move, self._source, self._target, self._progress = move, source, target, progress
        self._size_bytes = 0

    async def prepare(self, volumes: dict[VolumeSource, str]) -> None:
        move = self._move
        await self._source.send(SendTask(move.namespace, list(volumes)))
        usage = _expect(await self._source.receive(), Usage, move.source)
        self._size_bytes = usage.size_bytes
        await self._target.send(ReceiveTask(move.namespace, list(volumes.values()), usage))
        _expect(await self._target.receive(), Reached, move.target)

    async def run_pass(self, *, is_last: bool) -> None:
        for channel in (self._source, self._target):
            await channel.send(Pass(is_last))
        # The target can fail at any time, and then reads no further chunk.
        await run_all(self._forward(), self._wait_for_target(Report if is_last else Reached))

    async def _forward(self) -> None:
        while isinstance(message := await self._source.receive(), Chunk):
            await self._target.send(message)
            done_bytes = min(message.read_bytes, self._size_bytes)
            self._progress[""] = Progress("", done_bytes, self._size_bytes)
        _expect(message, Reached, self._move.source)
        await self._target.send(Proceed())

    async def _wait_for_target(self, kind: type[Report | Reached]) -> None:
        _expect(await self._target.receive(), kind, self._move.target)


def _expect(message: Message, kind: type[MessageT], node: str) -> MessageT:
    if isinstance(message, Report) and message.errors:
        raise Unavailable(f"node {node}: {'; '.join(message.errors)}")
    if not isinstance(message, kind):
        raise Unavailable(f"the agent of node {node} cannot move volumes: is it upgraded?")
    return message
