"""Which automatic snapshots expire, and which make room on a disk."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from decube.config.load import ConfigError, load
from decube.model.timestamps import rfc3339
from decube.snapshots.manifest import Manifest
from decube.snapshots.retention import expired_ids, ids_to_make_room

FRIDAY = datetime(2026, 1, 2, 17, tzinfo=UTC)


def snapshot(hour: int, stored_bytes: int = 100) -> Manifest:
    return Manifest(
        tool_version="test",
        id=str(hour),
        name="",
        created_at=rfc3339(FRIDAY + timedelta(hours=hour)),
        etcd_revision=str(hour + 1),
        cluster_id="1",
        size_bytes=0,
        stored_bytes=stored_bytes,
        checksum="",
    )


def kept_after(hours: int, **variables: str) -> list[int]:
    """Return the hours of the snapshots that an hourly schedule has kept, the newest first."""
    settings = load(environment=variables).settings.snapshot
    kept: list[Manifest] = []
    for hour in range(hours + 1):
        kept.insert(0, snapshot(hour))
        expired = expired_ids(kept, settings.retention_count, settings.periods)
        kept = [manifest for manifest in kept if manifest.id not in expired]
    return [int(manifest.id) for manifest in kept]


def test_hours_days_and_weeks_stay() -> None:
    """With ten hours, a mistake of Friday evening had no snapshot on Monday."""
    assert kept_after(64)[24:] == [30, 6]  # the last ones of Saturday and Friday
    kept = kept_after(24 * 24)
    assert len(kept) <= 24 + 7 + 4
    assert kept[-1] <= 10 * 24


def test_a_chosen_count_is_all_that_stays_unless_periods_are_chosen_too() -> None:
    count = {"DECUBE_SNAPSHOT_RETENTION_COUNT": "2"}
    assert kept_after(64, **count) == [64, 63]
    assert kept_after(64, **count, DECUBE_SNAPSHOT_RETENTION_PERIODS="daily=2") == [64, 63, 54]
    assert len(kept_after(64, DECUBE_SNAPSHOT_RETENTION_PERIODS="none")) == 10


@pytest.mark.parametrize("text", ["7d", "daily=-1", "daily=1,daily=2", "daily=7,"])
def test_wrong_periods_are_rejected(text: str) -> None:
    with pytest.raises(ConfigError, match="hourly=24,daily=7"):
        load(environment={"DECUBE_SNAPSHOT_RETENTION_PERIODS": text})


@pytest.mark.parametrize(
    ("spare_bytes", "free_bytes", "deleted"),
    [
        (100, 10**6, []),
        (-50, 10**6, ["0", "1"]),
        (-(10**5), 10**6, ["0"]),  # Other data fills the disk, and the snapshots are small.
        (-(10**5), 500, ["0", "1", "2", "3"]),
    ],
)
def test_the_oldest_make_room(spare_bytes: int, free_bytes: int, deleted: list[str]) -> None:
    assert ids_to_make_room(list(map(snapshot, range(5))), 4, spare_bytes, free_bytes) == deleted
