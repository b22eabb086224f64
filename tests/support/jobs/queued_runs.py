"""Runs that wait in a store, without a job."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.runs.ids import RunIdGenerator
from decube.jobs.runs.storage import RunStorage
from decube.jobs.runs.transactions import in_batches, operations_of
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import Task
from decube.kit.clock import SystemClock
from decube.model.metadata import ObjectMeta
from decube.objects.codec import UnreadableRows
from decube.store.types import Txn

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
    storage = RunStorage(store, UnreadableRows())
    runs = [Run(ObjectMeta(name=IDS.new()), spec) for spec in specs]
    for batch in in_batches(map(storage.creation, runs), lambda write: write):
        await store.txn(Txn(success=operations_of(batch)))
    return [run.metadata.name for run in runs]
