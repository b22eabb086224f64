"""Sends the changes of volumes that are in use.

A pass beside running pods is consistent only if it finds no change. Otherwise the leader asks for a
paused one: the pods are frozen while the changes go into memory, and run again before any is sent.
A pause that reaches a limit ends early, and the pass continues as an inconsistent one.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import AsyncExitStack, ExitStack, closing
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.backups.freezer import find_freezer, open_freezer
from decube.agent.backups.settling import NOTHING_SETTLED, find_horizon
from decube.agent.backups.tree_changes import OPEN_DIRECTORY, Write
from decube.agent.replicas.blocks import new_key
from decube.agent.replicas.finder import ChangeFinder, CopyManifest
from decube.backups.writers import claims_written_by
from decube.kit.errors import Exhausted, Invalid, Unavailable
from decube.kube.fencing.marks import why_not_fenceable
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.replicas.protocol import Chunk, Done, Pass, PassEnd, Sending

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.agent.backups.tree_changes import Change
    from decube.agent.replicas.context import ReplicaContext
    from decube.agent.replicas.finder import Changes
    from decube.agent.replicas.worker_thread import WorkerThread
    from decube.kube.api import Pod
    from decube.replicas.protocol import ReplicaChannel, Send

_PAUSE_S_MAX: Final = 5.0
_FENCE_S_MAX: Final = 20.0
_POLL_S: Final = 0.2
_HELD_BYTES_MAX: Final = 64 << 20
_CHUNK_BYTES: Final = 256 << 10
_CHUNK_STEPS: Final = 2000
_MANIFEST_BYTES_MAX: Final = 1 << 30


@dataclass
class SentState:
    """What the copies have after a round. With it, the next session needs no manifests."""

    round: str = ""
    finders: tuple[ChangeFinder, ...] = ()


class VolumeSender:
    """One session of the source. Its methods raise `DecubeError` and `OSError`."""

    def __init__(
        self, task: Send, channel: ReplicaChannel, node: ReplicaContext, thread: WorkerThread
    ) -> None:
        self._task, self._channel, self._node, self._thread = task, channel, node, thread

    async def run(self, state: SentState) -> None:
        """Send the passes that the leader asks for, until cancelled."""
        await self._wait_for_fences()
        if state.round and state.round == self._task.round:
            await self._channel.send(Sending(b""))
        else:
            state.round, state.finders = "", ()
            state.finders = await self._receive_manifests()
        try:
            while True:
                request = await self._channel.expect(Pass)
                state.round = ""
                end = await self._send_pass(request, state.finders)
                state.round = request.round if end.is_consistent else ""
                await self._channel.send(end)
        finally:
            for finder in state.finders:
                await self._thread.run(finder.close)

    async def _wait_for_fences(self) -> None:
        """Let no copy be complete beside a pod that has started before the volume had one."""
        deadline_s = time.monotonic() + _FENCE_S_MAX
        while pod := next(filter(self._is_unfenced, self._writers()), None):
            if (reason := why_not_fenceable(pod["spec"])) or time.monotonic() > deadline_s:
                raise Unavailable(f"pod {name_of(pod)} has no fence: {reason or 'restart it'}")
            await asyncio.sleep(_POLL_S)

    def _is_unfenced(self, pod: Pod) -> bool:
        written, uid = claims_written_by(pod), uid_of(pod)
        volumes = (volume.source for volume in self._task.volumes if volume.claim in written)
        return bool(find_freezer(uid)) and not all(self._node.is_fenced(uid, v) for v in volumes)

    async def _receive_manifests(self) -> tuple[ChangeFinder, ...]:
        await self._channel.send(Sending(key := new_key()))
        encoded = [bytearray() for _ in self._task.volumes]
        while isinstance(message := await self._channel.receive(), Chunk):
            if message.volume >= len(encoded) or sum(map(len, encoded)) > _MANIFEST_BYTES_MAX:
                raise Exhausted("the description of the copy is too large")
            encoded[message.volume] += message.data
        self._channel.require(message, Done)

        def decode(data: bytearray) -> ChangeFinder:
            try:
                return ChangeFinder(key, msgspec.msgpack.decode(data, type=CopyManifest))
            except (msgspec.DecodeError, RecursionError) as error:
                raise Invalid("the description of the copy is invalid") from error

        return tuple([await self._thread.run(decode, data) for data in encoded])

    async def _send_pass(self, request: Pass, finders: tuple[ChangeFinder, ...]) -> PassEnd:
        with ExitStack() as stack:
            tops = [self._open_volume(volume.source, stack) for volume in self._task.volumes]
            if request.kind == "paused":
                passes = [_HeldPass(*pair, stack) for pair in zip(finders, tops, strict=True)]
                end = await self._hold_changes(passes)
                await self._send_changes(held.changes() for held in passes)
                return end
            cgroups = [file.parent for file in self._freezers(self._writers())]
            streams, skips_busy = [], request.kind == "live"
            for finder, top in zip(finders, tops, strict=True):
                horizon = await self._thread.run(find_horizon, top, cgroups)
                changes = finder.changes(top, horizon, skips_busy=skips_busy)
                streams.append(stack.enter_context(closing(changes)))
            return PassEnd(is_consistent=not await self._send_changes(streams))

    def _open_volume(self, name: str, stack: ExitStack) -> int:
        """Open it for each pass, since a restore replaces the directory."""
        top = os.open(self._node.local.existing_volume_directory(name), OPEN_DIRECTORY)
        stack.callback(os.close, top)
        return top

    async def _hold_changes(self, passes: list[_HeldPass]) -> PassEnd:
        def hold() -> bool:
            deadline_s, room_bytes = time.monotonic() + _PAUSE_S_MAX, _HELD_BYTES_MAX
            for held in passes:
                if not held.hold(deadline_s, room_bytes):
                    return False
                room_bytes -= held.size_bytes
            return True

        async with AsyncExitStack() as stack:
            pausing = self._node.pauses.pausing(self._task.namespace, is_periodic=True)
            await stack.enter_async_context(pausing)
            if not (files := self._freezers(self._writers())):
                return PassEnd(await self._thread.run(hold))
            opening = open_freezer(files, _PAUSE_S_MAX, self._node.freezes)
            freezer = await stack.enter_async_context(opening)
            is_complete = await freezer.freeze() and await self._thread.run(hold)
            is_held = await freezer.thaw()
            is_all_frozen = set(self._freezers(self._writers())) <= set(files)
        return PassEnd(is_complete and is_held and is_all_frozen, freezer.pause_s)

    def _writers(self) -> list[Pod]:
        claims = {volume.claim for volume in self._task.volumes}
        pods = (pod for pod in self._node.list_pods() if namespace_of(pod) == self._task.namespace)
        return [pod for pod in pods if claims & claims_written_by(pod)]

    def _freezers(self, writers: list[Pod]) -> list[Path]:
        files = []
        for pod in writers:
            if file := find_freezer(uid_of(pod)):
                files.append(file)
            elif pod.get("status", {}).get("phase") == "Running" and not _is_stopping(pod):
                raise Unavailable(f"pod {name_of(pod)} has no cgroup to freeze: restart it")
        return files

    async def _send_changes(self, streams: Iterable[Changes]) -> bool:
        """Return whether there was any."""
        has_sent = False
        for index, changes in enumerate(streams):
            while (batch := await self._thread.run(_next_batch, changes)) is not None:
                if batch:
                    await self._channel.send(Chunk(index, batch))
                    has_sent = True
        return has_sent


class _HeldPass:
    """The pass of one volume, whose beginning is found during a pause."""

    def __init__(self, finder: ChangeFinder, top: int, stack: ExitStack) -> None:
        self._held: list[Iterable[Change | None]] = []
        self._finder = finder
        self._rest = stack.enter_context(closing(finder.changes(top, NOTHING_SETTLED)))
        self.size_bytes = 0

    def hold(self, deadline_s: float, room_bytes: int) -> bool:
        """Keep the changes in memory, and return whether these are all. It blocks."""
        self._finder.defer = self._held.append
        try:
            for change in self._rest:
                if change is not None:
                    self._held.append((change,))
                    self.size_bytes += _size_of(change)
                if self.size_bytes > room_bytes or time.monotonic() > deadline_s:
                    return False
        finally:
            self._finder.defer = None
        return True

    def changes(self) -> Changes:
        """Return the whole pass."""
        return chain(chain.from_iterable(self._held), self._rest)


def _is_stopping(pod: Pod) -> bool:
    return "deletionTimestamp" in pod["metadata"]


def _size_of(change: Change) -> int:
    return len(change.data if isinstance(change, Write) else msgspec.msgpack.encode(change))


def _next_batch(changes: Changes) -> bytes | None:
    """Return the next encoded changes; b"" after many steps without any, and None at the end."""
    batch, size_bytes, steps = [], 0, 0
    for change in changes:
        steps += 1
        if change is not None:
            batch.append(change)
            size_bytes += _size_of(change)
        if size_bytes >= _CHUNK_BYTES or steps >= _CHUNK_STEPS:
            break
    if not steps:
        return None
    return msgspec.msgpack.encode(batch) if batch else b""
