"""Runs that wait in a store, without a job."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.clock import SystemClock
from decube.model.metadata import ObjectMeta
from decube.objects.codec import UnreadableRows
from decube.parts.jobs.runs.ids import RunIdGenerator
from decube.parts.jobs.runs.storage import BATCH_MAX, RUNS, RunStorage
from decube.parts.jobs.runs.types import Run, RunSpec
from decube.parts.jobs.types import Task
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.store.protocol import Store

IDS = RunIdGenerator(SystemClock())


async def queue(
    store: Store, number: int = 1, *, task: Task | None = None, **spec: object
) -> list[str]:
    """Queue runs and return their ids, the oldest first."""
    spec = {"job": "a", "task": task or Task(command=("true",)), **spec}
    return await queue_each(store, [RunSpec(**spec)] * number)  # type: ignore[arg-type]


async def queue_each(store: Store, specs: Sequence[RunSpec]) -> list[str]:
    """Queue runs, up to 100 at the same moment."""
    codec = RunStorage(store, UnreadableRows()).codec
    runs = [Run(ObjectMeta(name=IDS.new()), spec) for spec in specs]
    puts = tuple(
        Put(RUNS.key(run.metadata.namespace, run.metadata.name), codec.encode(run)) for run in runs
    )
    for start in range(0, len(runs), BATCH_MAX):
        await store.txn(Txn(success=puts[start : start + BATCH_MAX]))
    return [run.metadata.name for run in runs]
