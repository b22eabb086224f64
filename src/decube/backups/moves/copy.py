"""Passes the files of a move between two agents; `agent/backups/moves.py` is their side."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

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
from decube.backups.stalls import run_unless_stalled
from decube.kit.errors import Unavailable
from decube.kit.tasks import run_all
from decube.kube.metadata import name_of
from decube.kube.volume_kinds import image_spec_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.backups.protocol import Channel, Message, VolumeSource
    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.backups.types import Move
    from decube.kube.api import PersistentVolume

_LIVE_PASSES_MAX: Final = 3
_SHORT_PASS_S: Final = 2.0
_STALL_S_MAX: Final = 600.0
"""The target is silent while it syncs all that a pass has written."""


async def copy_volumes(
    context: BackupContext,
    move: Move,
    volumes: dict[VolumeSource, PersistentVolume],
    stop_pods: Callable[[], Awaitable[None]],
    progress: ProgressByClaim,
) -> None:
    """Copy volumes to these new ones, lastly without pods. Raises `DecubeError`."""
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
        self._has_advanced = False
        self._slow_node = move.source

    async def prepare(self, volumes: dict[VolumeSource, PersistentVolume]) -> None:
        move = self._move
        await self._source.send(SendTask(move.namespace, list(volumes)))
        usage = _expect(await self._source.receive(), Usage, move.source)
        self._size_bytes = usage.size_bytes
        names = list(map(name_of, volumes.values()))
        images = {name_of(new): spec for new in volumes.values() if (spec := image_spec_of(new))}
        is_conversion = bool(move.new_kind)
        await self._target.send(ReceiveTask(move.namespace, names, usage, images, is_conversion))
        _expect(await self._target.receive(), Reached, move.target)

    async def run_pass(self, *, is_last: bool) -> None:
        for channel in (self._source, self._target):
            await channel.send(Pass(is_last))
        # The target can fail at any time, and then reads no further chunk.
        copying = run_all(self._forward(), self._wait_for_target(Report if is_last else Reached))
        await run_unless_stalled(
            copying, self._take_advance, self._explain_stall, self._report_stall, _STALL_S_MAX
        )

    def _take_advance(self) -> bool:
        has_advanced, self._has_advanced = self._has_advanced, False
        return has_advanced

    def _explain_stall(self) -> str:
        return f"the copy waits for the disk or the network of node {self._slow_node}"

    async def _report_stall(self, stall: str) -> None:
        self._progress[""] = replace(self._progress.get("", Progress("", 0, 0)), stall=stall)

    async def _forward(self) -> None:
        self._slow_node = self._move.source
        while isinstance(message := await self._source.receive(), Chunk):
            self._slow_node = self._move.target
            await self._target.send(message)
            self._slow_node, self._has_advanced = self._move.source, True
            done_bytes = min(message.read_bytes, self._size_bytes)
            self._progress[""] = Progress("", done_bytes, self._size_bytes)
        _expect(message, Reached, self._move.source)
        self._slow_node = self._move.target
        await self._target.send(Proceed())

    async def _wait_for_target(self, kind: type[Report | Reached]) -> None:
        _expect(await self._target.receive(), kind, self._move.target)


def _expect[MessageT: "Message"](message: Message, kind: type[MessageT], node: str) -> MessageT:
    if isinstance(message, Report) and message.errors:
        raise Unavailable(f"node {node}: {'; '.join(message.errors)}")
    if not isinstance(message, kind):
        raise Unavailable(f"the agent of node {node} cannot move volumes: is it upgraded?")
    return message
