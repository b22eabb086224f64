"""Several stores can keep their snapshots in one location."""

from __future__ import annotations

from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry
from tests.support.store.backends import embedded

from decube.config.sections.snapshot import SnapshotSettings
from decube.kit.durations import parse_duration
from decube.snapshots.dependencies import ServerRole
from decube.snapshots.part import SnapshotsPart
from decube.snapshots.service import SnapshotDraft

if TYPE_CHECKING:
    from pathlib import Path


async def test_the_snapshot_of_another_store_is_no_backup(tmp_path: Path) -> None:
    """It hid the problem `NoBackup`."""
    settings = SnapshotSettings(
        enabled=True, location=str(tmp_path), interval=parse_duration("1ns")
    )
    async with embedded() as one, embedded() as other:
        saved, unsaved = (
            SnapshotsPart(store, settings, tmp_path, CollectorRegistry(), ServerRole())
            for store in (one, other)
        )
        await saved._service.create(SnapshotDraft())
        for part, reasons in ((saved, []), (unsaved, ["NoBackup"])):
            (source,) = part.problem_sources()
            assert [problem.reason for problem in await source.find()] == reasons
            await part.close()
