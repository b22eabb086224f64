"""Runs a task on several nodes in step; `backups/protocol.py` has the messages."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.backups import stalls
from decube.backups.protocol import Proceed, Progress, Reached, Report, RestoreTask
from decube.backups.server.probe_holds import ProbeHolds
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.backups.protocol import BackupTask, Channel, Message
    from decube.backups.server.context import BackupContext

_STALL_LENGTH_MAX: Final = 500
ProgressByClaim = dict[str, Progress]


async def run_on_nodes(
    context: BackupContext,
    tasks: Mapping[str, BackupTask | RestoreTask],
    progress: ProgressByClaim,
    *,
    is_all_or_nothing: bool,
    probing_nodes: Iterable[str] = (),
) -> dict[str, Report]:
    """Return the report of each node. With `is_all_or_nothing`, the first error is raised.

    The `probing_nodes` hold back their probes while any node has frozen pods.
    """
    steps = dict.fromkeys(tasks, 0)
    """The steps that each node has finished, while it takes part."""
    steps_to_repeat: set[int] = set()
    advanced, holds = asyncio.Condition(), ProbeHolds(context, probing_nodes)

    async def finish_step(node: str) -> None:
        async with advanced:
            steps[node] += 1
            advanced.notify_all()
            await advanced.wait_for(lambda: min(steps.values()) >= steps[node])

    async def converse(node: str, channel: Channel) -> Report:
        await finish_step(node)  # No pod is paused while another node is still being dialled.
        await channel.send(tasks[node])
        while not isinstance(
            message := await _receive(node, channel, tasks[node], progress), Report
        ):
            if isinstance(message, Reached):
                if message.must_repeat:
                    steps_to_repeat.add(steps[node] + 1)
                await holds.update(node, tasks[node].namespace, is_pausing=message.is_pausing)
                await finish_step(node)
                await channel.send(Proceed(steps[node] in steps_to_repeat))
            elif isinstance(message, Progress) and any(
                volume.claim == message.claim for volume in tasks[node].volumes
            ):
                stall = f"on node {node}, {message.stall[:_STALL_LENGTH_MAX]}"
                progress[message.claim] = replace(message, stall=message.stall and stall)
        return message

    async def run(node: str) -> Report:
        try:
            async with context.connect(node) as channel:
                report = await channel.run(converse(node, channel))
        except DecubeError as error:
            report = Report(errors=[error.message])
        await holds.update(node, tasks[node].namespace, is_pausing=False)
        if report.errors and is_all_or_nothing:
            raise Unavailable("; ".join(report.errors))
        async with advanced:
            del steps[node]
            advanced.notify_all()
        return report

    async with aclosing(holds):
        return dict(zip(tasks, await run_all(*map(run, tasks)), strict=True))


async def _receive(
    node: str, channel: Channel, task: BackupTask | RestoreTask, progress: ProgressByClaim
) -> Message:
    """Return a node's next message. Silence is a stall in a restore, which has no hooks."""
    if not isinstance(task, RestoreTask):
        return await channel.receive()
    key = f"/{node}"
    stall = (
        f"node {node} waits for other volumes or its disk, or its restic cannot reach the server"
    )
    timer = asyncio.get_running_loop().call_later(
        stalls.REPORT_AFTER_S + 2 * stalls.CHECK_INTERVAL_S,  # restic's own reason is better.
        progress.__setitem__,
        key,
        Progress(key, 0, 0, stall),
    )
    try:
        return await channel.receive()
    finally:
        timer.cancel()
        progress.pop(key, None)
