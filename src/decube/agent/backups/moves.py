"""The two nodes of a move. The leader passes the chunks of the source on to the target.

    source: SendTask    -> Usage;    each Pass -> Chunk ..., Reached
    target: ReceiveTask -> Reached;  each Pass, Chunk ..., Proceed -> Reached

The source only reads. The target's directories get their names after the last pass.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, ExitStack, closing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.backups.snapshot_sender import SnapshotSender
from decube.agent.backups.snapshots import freezers_of_writers, in_thread, take_in_pause
from decube.agent.backups.tree_changes import Change, Write
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.backups.tree_sender import TreeSender
from decube.agent.disk_images.store import DiskImageStore
from decube.agent.disk_images.support import find_obstacle
from decube.agent.host_stats import disk_usage
from decube.backups.protocol import Chunk, Pass, Reached, Report, Usage
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.kit.disk_reserve import SpaceClaim, claim_space
from decube.kit.errors import Conflict, Exhausted, Invalid, NotFound
from decube.kit.presence import directory_exists, path_exists
from decube.kit.text import format_size

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
    from pathlib import Path

    from decube.agent.backups.instant import NodePods
    from decube.agent.backups.staging import Staging
    from decube.backups.protocol import Channel, ReceiveTask, SendTask, VolumeSource

    FindWriters = Callable[[str, Collection[str]], Awaitable[list[str]]]
    """Returns the pods of a namespace that use one of these claims, and may still run."""

_CHUNK_BYTES: Final = 256 << 10
_CHUNK_CHANGES: Final = 500
_FILES_MAX: Final = 2_000_000
"""The source needs about 250 bytes of memory for each."""
_STOP_S_MAX: Final = 120.0
_POLL_S: Final = 0.1
_CHANGES: Final = msgspec.msgpack.Decoder(list[Change])


async def send_volumes(
    task: SendTask, channel: Channel, storage: Path, find_writers: FindWriters, pods: NodePods
) -> Report:
    """Send the passes that the leader asks for. Raises `DecubeError` and `OSError`."""
    paths = [storage / source.volume for source in task.volumes]
    for source, path in zip(task.volumes, paths, strict=True):
        if not directory_exists(path):
            raise NotFound(f"the directory of the volume {source.claim} is missing")
    usage = Usage(*await in_thread(lambda: disk_usage(*paths)))
    if usage.files > _FILES_MAX:
        raise Exhausted(f"the volumes have {usage.files:,} files; a move takes {_FILES_MAX:,}")
    await channel.send(usage)
    images = DiskImageStore(storage.parent)
    senders = [
        SnapshotSender(images, path) if images.is_image(path.name) else TreeSender(path)
        for path in paths
    ]
    with_snapshots = {
        source: sender
        for source, sender in zip(task.volumes, senders, strict=True)
        if isinstance(sender, SnapshotSender)
    }
    async with AsyncExitStack() as stack:
        for sender in with_snapshots.values():
            stack.push_async_callback(in_thread, sender.close)
        while isinstance(request := await channel.receive(), Pass):
            if request.is_last:
                claims = {source.claim for source in task.volumes}
                await wait_for_writers(task.namespace, claims, find_writers)
            if with_snapshots:
                await _take_snapshots(task.namespace, with_snapshots, images, pods)
            await _send_pass(senders, channel)
            for sender in () if request.is_last else with_snapshots.values():
                await in_thread(sender.drop_outdated)
    return Report()


async def _take_snapshots(
    namespace: str,
    senders: Mapping[VolumeSource, SnapshotSender],
    images: DiskImageStore,
    pods: NodePods,
) -> None:
    claims = [source.claim for source in senders]
    writers = [file.parent for file in freezers_of_writers(pods, namespace, claims)]
    names = {
        source.volume: await in_thread(sender.begin_pass, writers)
        for source, sender in senders.items()
    }
    await take_in_pause(images, pods, namespace, claims, names)


async def _send_pass(senders: Sequence[TreeSender | SnapshotSender], channel: Channel) -> None:
    for number, sender in enumerate(senders):
        with closing(sender.changes()) as changes:
            while (batch := await in_thread(_next_batch, changes)) is not None:
                read_bytes = sum(sender.read_bytes for sender in senders)
                await channel.send(Chunk(number, batch, read_bytes))
    await channel.send(Reached())


async def receive_volumes(
    task: ReceiveTask, channel: Channel, storage: Path, staging: Staging
) -> Report:
    """Write all passes, and move the copies into place. Raises `DecubeError` and `OSError`."""
    usage = task.usage
    if task.is_conversion:
        await _require_convertible(task)
    async with claim_space(storage, "the move", usage.size_bytes, usage.files) as claim:
        return await claim.guard(_receive(task, channel, storage, staging, claim))


async def _require_convertible(task: ReceiveTask) -> None:
    for image in task.images.values():
        if obstacle := await asyncio.to_thread(find_obstacle):
            raise Conflict(obstacle)
        if image.limit_bytes is not None and task.usage.size_bytes > image.limit_bytes:
            raise Exhausted(
                f"the files take {format_size(task.usage.size_bytes)}, but the limit would be "
                f"{format_size(image.limit_bytes)}: raise the claim's size, or use --to growing"
            )


async def _receive(
    task: ReceiveTask, channel: Channel, storage: Path, staging: Staging, claim: SpaceClaim
) -> Report:
    if any(path_exists(storage / volume) for volume in task.volumes):
        raise Conflict("it has a directory with the name of the new volume")
    try:
        with ExitStack() as stack:
            receivers = []
            for volume in task.volumes:
                directory = await in_thread(staging.create, volume, task.images.get(volume))
                (top := directory / VOLUME_DIRECTORY).mkdir(exist_ok=True)
                receivers.append(stack.enter_context(closing(TreeReceiver(top))))
            while True:
                await channel.send(Reached())
                if not isinstance(request := await channel.receive(), Pass):
                    raise Invalid("the server has sent no pass")
                await _receive_pass(channel, receivers, claim)
                if request.is_last:
                    break
        staging.replace_volumes(task.volumes)
    finally:
        await in_thread(staging.discard, task.volumes)
    return Report()


async def _receive_pass(channel: Channel, receivers: list[TreeReceiver], claim: SpaceClaim) -> None:
    for receiver in receivers:
        receiver.begin_pass()
    while isinstance(chunk := await channel.receive(), Chunk):
        await in_thread(receivers[chunk.volume].apply, _CHANGES.decode(chunk.changes))
        claim.release(len(chunk.changes))
    for receiver in receivers:
        await in_thread(receiver.end_pass)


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


async def wait_for_writers(
    namespace: str, claims: Collection[str], find_writers: FindWriters
) -> None:
    """Wait until no pod can write. In the API, one that was deleted by force is gone too early."""
    writers = ["a pod"]
    try:
        async with asyncio.timeout(_STOP_S_MAX):
            while writers := await find_writers(namespace, claims):  # noqa: ASYNC110 - no event
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        raise Conflict(f"{writers[0]} still runs") from None
