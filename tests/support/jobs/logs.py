"""Servers that keep logs of runs in a directory or bucket."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry

from decube.config.settings import Settings
from decube.config.store_directories import log_directories
from decube.jobs.logs.blocks import LogId
from decube.jobs.logs.run_lookup import RunState
from decube.jobs.logs.service import LogService, RunLogOptions
from decube.jobs.runs.storage import RUNS
from decube.jobs.runs.types import Run, RunStatus
from decube.kit.clock import SystemClock
from decube.kit.errors import NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.objects.codec import Codec, UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.node import NodeProcess

    from decube.archives.location.protocol import Location
    from decube.kit.clock import Clock

RUN: Final = 1767225600123456789
LOG: Final = LogId(RUN, 1)
SERVER: Final = "node-1"
MIB: Final = 1 << 20
DAY_S: Final = 24 * 60 * 60.0


class KnownRuns(dict[str, RunState]):
    """Runs that a test sets."""

    async def state(self, run_id: str) -> RunState:
        if run_id not in self:
            raise NotFound(f"run {run_id} not found")
        return self[run_id]

    async def is_assigned(self, run_id: str, attempt: int, executor: str) -> bool:
        return (await self.state(run_id)).executors.get(attempt) == executor


def logs_in(
    location: Location,
    *,
    runs: KnownRuns | None = None,
    log_bytes_max: int = 100 * MIB,
    is_shared: bool = False,
    clock: Clock | None = None,
) -> LogService:
    """Return the logs of a server whose background tasks do not run."""
    known = KnownRuns({str(RUN): RunState(1, is_over=False)}) if runs is None else runs
    options = RunLogOptions(
        log_bytes_max=log_bytes_max, history_s=30 * DAY_S, is_shared=is_shared, server=SERVER
    )
    return LogService(location, known, options, clock or SystemClock())


@asynccontextmanager
async def running(logs: LogService) -> AsyncIterator[LogService]:
    """Run the background tasks of a server, and stop it in order."""
    tasks = [
        asyncio.create_task(logs.writer.run(), name="log-saving"),
        asyncio.create_task(logs.maintenance.run(), name="log-maintenance"),
    ]
    try:
        yield logs
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await logs.writer.close()


async def text_of(logs: LogService, log: LogId = LOG) -> bytes:
    """Read a whole log as it is now."""
    size = (await logs.reader.state(log)).size
    return b"".join([chunk async for chunk in logs.reader.chunks(log, 0, size)])


async def store_run(node: NodeProcess, run: int = RUN, **status: object) -> None:
    """Store a run that is being executed, while the server does not run: it has no API for that."""
    item = Run(
        metadata=ObjectMeta(name=Name(str(run))),
        status=RunStatus(**{"state": "RUNNING", "attempt": 1, **status}),  # type: ignore[arg-type]
    )
    await asyncio.to_thread(node.stop)
    log, checkpoints = log_directories(Settings(), node.directory / "data")
    store = await EmbeddedStore.open(EmbeddedOptions(log_dir=log, checkpoint_dir=checkpoints))
    codec = Codec(RUNS, UnreadableRows(CollectorRegistry()))
    key = RUNS.key(Namespace(""), item.metadata.name)
    await store.txn(Txn(success=(Put(key, codec.encode(item)),)))
    await store.close()
    await asyncio.to_thread(node.ensure_started)
