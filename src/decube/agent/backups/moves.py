"""The two nodes of a move. The leader passes the chunks of the source on to the target.

    source: SendTask    -> Usage;    each Pass -> Chunk ..., Reached
    target: ReceiveTask -> Reached;  each Pass, Chunk ..., Proceed -> Reached

The source only reads. The target's directories get their names after the last pass.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.agent.backups.tree_changes import Change, Write
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.backups.tree_sender import TreeSender
from decube.agent.host_stats import disk_usage
from decube.backups.protocol import Chunk, Pass, Reached, Report, Usage
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.kit.errors import Conflict, Exhausted, Invalid, NotFound
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterator
    from pathlib import Path

    from decube.agent.backups.staging import Staging
    from decube.backups.protocol import Channel, ReceiveTask, SendTask

    FindWriters = Callable[[str, Collection[str]], Awaitable[list[str]]]
    """Returns the pods of a namespace that use one of these claims, and may still run."""

T = TypeVar("T")
_CHUNK_BYTES: Final = 256 << 10
_CHUNK_CHANGES: Final = 500
_FILES_MAX: Final = 2_000_000
"""The source needs about 250 bytes of memory for each."""
_RESERVED_SHARE: Final = 0.1
"""With less free space, the node evicts pods."""
_RESERVED_BYTES_MAX: Final = 10 << 30
_STOP_S_MAX: Final = 120.0
_POLL_S: Final = 0.1
_THREAD_S_MAX: Final = 3600.0
_CHANGES: Final = msgspec.msgpack.Decoder(list[Change])


async def send_volumes(
    task: SendTask, channel: Channel, storage: Path, find_writers: FindWriters
) -> Report:
    """Send the passes that the leader asks for. Raises `DecubeError` and `OSError`."""
    paths = [storage / source.volume for source in task.volumes]
    for source, path in zip(task.volumes, paths, strict=True):
        if not path.is_dir():
            raise NotFound(f"the directory of the volume {source.claim} is missing")
    usage = Usage(*await _in_thread(lambda: disk_usage(*paths)))
    if usage.files > _FILES_MAX:
        raise Exhausted(f"the volumes have {usage.files:,} files; a move takes {_FILES_MAX:,}")
    await channel.send(usage)
    senders = list(map(TreeSender, paths))
    while isinstance(request := await channel.receive(), Pass):
        if request.is_last:
            await _wait_for_writers(task, find_writers)
        for number, sender in enumerate(senders):
            with closing(sender.changes()) as changes:
                while (batch := await _in_thread(_next_batch, changes)) is not None:
                    read_bytes = sum(sender.read_bytes for sender in senders)
                    await channel.send(Chunk(number, batch, read_bytes))
        await channel.send(Reached())
    return Report()


async def receive_volumes(
    task: ReceiveTask, channel: Channel, storage: Path, staging: Staging
) -> Report:
    """Write all passes, and move the copies into place. Raises `DecubeError` and `OSError`."""
    _require_space(storage, task.usage)
    if any((storage / volume).exists() for volume in task.volumes):
        raise Conflict("it has a directory with the name of the new volume")
    try:
        with ExitStack() as stack:
            receivers = []
            for volume in task.volumes:
                (top := await _in_thread(staging.create, volume) / VOLUME_DIRECTORY).mkdir()
                receivers.append(stack.enter_context(closing(TreeReceiver(top))))
            while True:
                await channel.send(Reached())
                if not isinstance(request := await channel.receive(), Pass):
                    raise Invalid("the server has sent no pass")
                await _receive_pass(channel, receivers)
                if request.is_last:
                    break
        staging.replace_volumes(task.volumes)
    finally:
        await _in_thread(staging.discard, task.volumes)
    return Report()


async def _receive_pass(channel: Channel, receivers: list[TreeReceiver]) -> None:
    for receiver in receivers:
        receiver.begin_pass()
    while isinstance(chunk := await channel.receive(), Chunk):
        await _in_thread(receivers[chunk.volume].apply, _CHANGES.decode(chunk.changes))
    for receiver in receivers:
        await _in_thread(receiver.end_pass)


def _next_batch(changes: Iterator[Change | None]) -> bytes | None:
    """Return the next changes, which may be none of many unchanged blocks; None at the end."""
    batch, size, count = [], 0, 0
    for change in changes:
        count += 1
        if change is not None:
            batch.append(change)
            size += len(
                change.data if isinstance(change, Write) else msgspec.msgpack.encode(change)
            )
        if size >= _CHUNK_BYTES or count >= _CHUNK_CHANGES:
            break
    return msgspec.msgpack.encode(batch) if count else None


async def _wait_for_writers(task: SendTask, find_writers: FindWriters) -> None:
    """Wait until no pod can write. In the API, one that was deleted by force is gone too early."""
    claims, writers = {source.claim for source in task.volumes}, ["a pod"]
    try:
        async with asyncio.timeout(_STOP_S_MAX):
            while writers := await find_writers(task.namespace, claims):  # noqa: ASYNC110 - no event
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        raise Conflict(f"{writers[0]} still runs") from None


def _require_space(storage: Path, usage: Usage) -> None:
    disk = os.statvfs(storage)
    reserved = min(int(disk.f_blocks * disk.f_frsize * _RESERVED_SHARE), _RESERVED_BYTES_MAX)
    if (free := disk.f_bavail * disk.f_frsize) < usage.size_bytes + reserved:
        raise Exhausted(
            f"it has {free >> 20:,} MiB of free space, but needs {usage.size_bytes >> 20:,} MiB "
            f"for the volumes and {reserved >> 20:,} MiB as a reserve"
        )
    if disk.f_files and disk.f_favail < usage.files:
        raise Exhausted(f"it has {disk.f_favail:,} free inodes, but needs {usage.files:,}")


async def _in_thread(function: Callable[..., T], *arguments: object) -> T:
    """Run a function in a thread, which a cancellation waits for."""
    return await delay_cancellation(asyncio.to_thread(function, *arguments), _THREAD_S_MAX)
