"""Serves the leader's links for replicated volumes. A volume has one task at a time, the newest."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.backups.moves import wait_for_writers
from decube.agent.replicas.source import SentState, VolumeSender
from decube.agent.replicas.target import CopyHolder, find_age
from decube.agent.replicas.worker_thread import WorkerThread
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.presence import path_exists
from decube.replicas.protocol import (
    SEALED,
    AwaitWriters,
    Demote,
    Done,
    Failed,
    Hold,
    Inspect,
    ReplicaChannel,
    Seal,
    Send,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable

    from decube.agent.replicas.context import ReplicaContext
    from decube.replicas.protocol import CopiedVolume, Message

_READ_BYTES: Final = 1 << 20
_CLEANUP_INTERVAL_S: Final = 300.0


class ReplicaTasks:
    """The sessions of a node, as a source and as a target."""

    def __init__(self, node: ReplicaContext) -> None:
        self._node = node
        self._running: dict[str, asyncio.Task[object]] = {}
        self._states: dict[tuple[CopiedVolume, ...], SentState] = {}
        node.freezes.mkdir(mode=0o700, parents=True, exist_ok=True)

    async def run(self) -> None:
        """Drop what is left of ended sessions and of deleted copies, until cancelled."""
        while True:
            idle = [key for key in self._states if key[0].source not in self._running]
            await asyncio.sleep(_CLEANUP_INTERVAL_S)
            for key in idle:
                if key[0].source not in self._running:
                    self._states.pop(key, None)
            with suppress(OSError):  # The next pass tries it again.
                await asyncio.to_thread(self._remove_unused_journals)

    async def serve(
        self, reader: asyncio.StreamReader, write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        """Do the task of a server. Raises `LinkLost` when it closes the link."""
        channel = ReplicaChannel(partial(reader.read, _READ_BYTES), write, "the server")
        await channel.run(self._serve(channel))

    async def _serve(self, channel: ReplicaChannel) -> None:
        try:
            with closing(WorkerThread()) as thread:
                await self._do(await channel.receive(), channel, thread)
        except DecubeError as error:
            await channel.send(Failed(error.message, error.details.get("reason") == SEALED))
        except OSError as error:
            await channel.send(Failed(error.strerror or system_reason(error)))
        while True:  # The server closes first, when it has read the result.
            await channel.receive()

    async def _do(self, task: Message, channel: ReplicaChannel, thread: WorkerThread) -> None:
        async def seal(holder: CopyHolder) -> None:
            await channel.send(await holder.seal())

        node = self._node
        match task:
            case Send(volumes=volumes):
                sender = VolumeSender(task, channel, node, thread)
                state = self._states.setdefault(volumes, SentState())
                await self._run_alone((v.source for v in volumes), partial(sender.run, state))
            case Hold(volumes):
                hold = partial(CopyHolder(volumes, node, thread).hold, channel)
                await self._run_alone((volume.copy for volume in volumes), hold)
            case Seal(volumes):
                holder = CopyHolder(volumes, node, thread)
                await self._run_alone((volume.copy for volume in volumes), partial(seal, holder))
            case Demote(volumes):
                holder = CopyHolder(volumes, node, thread)
                await self._run_alone((volume.copy for volume in volumes), holder.demote)
                await channel.send(Done())
            case Inspect(volumes):
                await channel.send(await thread.run(find_age, node.journals, volumes))
            case AwaitWriters(namespace, claims):
                await wait_for_writers(namespace, claims, node.find_writers)
                await channel.send(Done())
            case _:
                raise Invalid("the server has sent no task")

    async def _run_alone(
        self, volumes: Iterable[str], work: Callable[[], Coroutine[None, None, None]]
    ) -> None:
        """End the earlier tasks of these volumes first. Their leader may be dead or deposed."""
        names = list(volumes)
        while earlier := {self._running[name] for name in names if name in self._running}:
            for task in earlier:
                if not task.cancelling():
                    task.cancel()
            await asyncio.wait(earlier)
        own = asyncio.current_task()
        self._running |= dict.fromkeys(names, own) if own else {}
        try:
            await work()
        finally:
            for name in names:
                self._running.pop(name, None)

    def _remove_unused_journals(self) -> None:
        """Go by the records of volumes, which stay while their disk is not mounted."""
        for journal in self._node.journals.glob("*"):
            record = self._node.data / "storage-records" / f"{journal.name}.json"
            if journal.name not in self._running and not path_exists(record):
                shutil.rmtree(journal)
