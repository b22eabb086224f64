"""Old backups expire; the newest and the last verified one never do."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from decube.etcd_clusters.backups.manifest import Backup
from decube.etcd_clusters.backups.retention import expired, revision_bump
from decube.kit.retention import Periods

NOW = datetime(2026, 1, 31, 12, tzinfo=UTC)
HOUR_S = 3600.0


def backup(
    hours_ago: float, revision: int = 0, cluster: str = "a", *, verified: bool = False
) -> Backup:
    return Backup(
        id=f"{cluster}{hours_ago}",
        created_at=NOW - timedelta(hours=hours_ago),
        revision=revision or 1000 - int(hours_ago),
        cluster_id=cluster,
        etcd_version="",
        size_bytes=1,
        checksum="",
        location="",
        verified=verified,
    )


def ids(backups: list[Backup], count: int, age_h: float = 0) -> list[str]:
    return [found.id for found in expired(backups, NOW, count=count, age_s=age_h * HOUR_S)]


def test_backups_expire_by_count_and_by_age() -> None:
    backups = [backup(hours) for hours in range(1, 6)]
    assert ids(backups, 5) == []
    assert ids(backups, 3) == ["a4", "a5"]
    assert ids(backups, 4, age_h=2.5) == ["a3", "a4", "a5"]


def test_a_manual_backup_neither_expires_nor_counts() -> None:
    """In a busy cluster, it was gone after ten minutes."""
    backups = [replace(backup(hours), manual=hours in (1, 4)) for hours in range(1, 6)]
    assert ids(backups, 1, age_h=0.5) == ["a3", "a5"]


def test_the_last_backup_of_a_day_stays() -> None:
    backups = [backup(hours) for hours in (1, 2, 25, 26, 49)]
    old = expired(backups, NOW, count=1, periods=Periods(daily=2))
    assert [found.id for found in old] == ["a2", "a26", "a49"]


def test_the_newest_stays_at_any_age() -> None:
    assert ids([backup(900), backup(901)], 10, age_h=1) == ["a901"]


def test_the_last_verified_backup_stays() -> None:
    backups = [backup(1), backup(2), backup(3, verified=True), backup(4, verified=True)]
    assert ids(backups, 1) == ["a2", "a4"]
    assert ids(backups, 10, age_h=1.5) == ["a2", "a4"]


def test_a_restored_cluster_does_not_displace_the_backups_from_before() -> None:
    backups = [backup(1, cluster="b"), backup(2, cluster="b"), backup(3), backup(4)]
    assert ids(backups, 2) == []
    assert ids(backups, 1) == ["b2", "a4"]


def test_a_wrong_clock_does_not_expire_the_newest_revision() -> None:
    newest = backup(9, revision=5000)
    assert ids([backup(-48), backup(1), backup(2), newest], 1) == ["a1", "a2"]


def test_a_later_restore_of_the_same_backup_starts_above_the_first() -> None:
    one = backup(1)
    first = revision_bump(one, NOW)
    assert first >= 1_000_000_000
    # More than etcd can write in that time.
    assert revision_bump(one, NOW + timedelta(seconds=10)) - first == 100_000
    assert revision_bump(backup(-1), NOW) == 1_000_000_000


def test_a_restore_starts_above_that_of_any_other_backup() -> None:
    """The revision fell if the backup of a restored cluster had been restored before."""
    old, new = backup(2), backup(1, revision=1_500_000_000, cluster="b")
    reached = new.revision + revision_bump(new, NOW - timedelta(seconds=1))
    assert old.revision + revision_bump(old, NOW, [new, old]) > reached
