"""Runs a task on several nodes in step; `backups/protocol.py` has the messages."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.backups.protocol import Proceed, Progress, Reached, Report
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.backups.protocol import BackupTask, Channel, RestoreTask
    from decube.backups.server.context import BackupContext

ProgressByClaim = dict[str, Progress]


async def run_on_nodes(
    context: BackupContext,
    tasks: Mapping[str, BackupTask | RestoreTask],
    progress: ProgressByClaim,
    *,
    is_all_or_nothing: bool,
) -> dict[str, Report]:
    """Return the report of each node. With `is_all_or_nothing`, the first error is raised."""
    steps = dict.fromkeys(tasks, 0)
    """The steps that each node has finished, while it takes part."""
    advanced = asyncio.Condition()

    async def finish_step(node: str) -> None:
        async with advanced:
            steps[node] += 1
            advanced.notify_all()
            await advanced.wait_for(lambda: min(steps.values()) >= steps[node])

    async def converse(node: str, channel: Channel) -> Report:
        await finish_step(node)  # No pod is paused while another node is still being dialled.
        await channel.send(tasks[node])
        while not isinstance(message := await channel.receive(), Report):
            if isinstance(message, Reached):
                await finish_step(node)
                await channel.send(Proceed())
            elif isinstance(message, Progress) and any(
                volume.claim == message.claim for volume in tasks[node].volumes
            ):
                progress[message.claim] = message
        return message

    async def run(node: str) -> Report:
        try:
            async with context.connect(node) as channel:
                report = await channel.run(converse(node, channel))
        except DecubeError as error:
            report = Report(errors=[error.message])
        if report.errors and is_all_or_nothing:
            raise Unavailable("; ".join(report.errors))
        async with advanced:
            del steps[node]
            advanced.notify_all()
        return report

    return dict(zip(tasks, await run_all(*map(run, tasks)), strict=True))
