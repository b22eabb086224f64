"""A transfer that does not advance is reported, becomes a problem, and ends."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.waiting import wait_until

from decube.archives.location.directory import DirectoryLocation
from decube.backups import stalls
from decube.backups.server.location_watch import watch_location
from decube.backups.server.stall_problems import find_stall_problems
from decube.backups.types import AnyOperation, Backup, Verification, VerifyRequest
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from pathlib import Path

    from decube.backups.server.nodes import ProgressByClaim

NOW = datetime(2027, 1, 1, tzinfo=UTC)
BACKUP = Backup(
    id="1", namespace="shop", namespace_uid="u", user="ada", created_at=NOW, updated_at=NOW
)


def reasons(*operations: AnyOperation) -> list[str]:
    return [problem.reason for problem in find_stall_problems(NOW, operations)]


async def test_a_stall_is_reported_withdrawn_and_finally_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(stalls, "CHECK_INTERVAL_S", tick_s := 1 / 1024)
    monkeypatch.setattr(stalls, "REPORT_AFTER_S", 2 * tick_s)
    advances, reports = [False, False, True, False, False, False], list[str]()

    async def report(reason: str) -> None:
        reports.append(reason)

    with pytest.raises(stalls.Stalled, match=r"no progress .*: the disk hangs"):
        await stalls.run_unless_stalled(
            asyncio.Event().wait(),
            lambda: advances.pop(0),
            lambda: "the disk hangs",
            report,
            limit_s=3 * tick_s,
        )
    assert (reports, advances) == (["the disk hangs", "", "the disk hangs"], [])


def test_only_a_lasting_stall_is_a_problem() -> None:
    stalled = replace(BACKUP, phase="Running", stall="why", stalled_at=NOW - timedelta(minutes=2))
    assert reasons(stalled) == ["BackupStalled"]
    assert reasons(replace(stalled, stalled_at=NOW)) == []
    assert reasons(replace(stalled, phase="Failed")) == []


def test_a_verification_without_a_result_is_a_problem_until_the_next() -> None:
    backup = replace(BACKUP, phase="Succeeded")
    failed = Verification(
        id="2",
        namespace="shop",
        namespace_uid="u",
        user="ada",
        phase="Failed",
        created_at=NOW,
        updated_at=NOW,
        request=VerifyRequest(backup="1"),
    )
    assert reasons(failed, backup) == ["BackupUnverified"]
    assert reasons(replace(failed, phase="Succeeded"), failed, backup) == []
    assert reasons(failed, replace(backup, damage="a pack")) == []


async def test_a_location_that_fails_explains_a_standstill(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """An operation that waited for it before restic had started gave no reason."""
    monkeypatch.setattr(stalls, "REPORT_AFTER_S", 0.02)
    (tmp_path / "backups").symlink_to(tmp_path / "backups")
    progress: ProgressByClaim = {}
    watching = asyncio.create_task(watch_location(DirectoryLocation(tmp_path), progress))

    def reasons() -> str:
        return "".join(entry.stall for entry in progress.values())

    await asyncio.to_thread(wait_until, lambda: "too many levels" in reasons(), "the reason")
    (tmp_path / "backups").unlink()
    await asyncio.to_thread(wait_until, lambda: not reasons(), "the recovery")
    await cancel_and_wait(watching)
