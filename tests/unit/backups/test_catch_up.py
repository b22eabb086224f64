"""Which namespaces get a backup before the next time of their schedule."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from tests.unit.backups.test_rules import NOW, backup, claim, reasons, volume

from decube.backups.server.catch_up import Datum, find_data, plan_catch_up
from decube.backups.types import Volume

if TYPE_CHECKING:
    from decube.backups.types import Backup

BUCKET = "s3://bucket"


def scheduled(minutes_ago: float, phase: str = "Succeeded", **fields: Any) -> Backup:  # noqa: ANN401
    return backup(minutes_ago / 60, phase, **{"schedule": "cluster", "location": BUCKET} | fields)


def check(*backups: Backup, minutes_ago: float = 9999, claim_name: str = "data") -> int | None:
    datum = Datum(NOW - timedelta(minutes=minutes_ago), claim_name)
    return plan_catch_up([datum], backups, NOW, BUCKET)


def test_only_local_volumes_that_are_not_excluded_are_data() -> None:
    assert [datum.claim for datum in find_data([claim()], [volume()], [])["shop"]] == ["data"]
    assert not find_data([claim(exclude="true")], [volume()], [])
    assert not find_data([claim()], [{"metadata": {"name": "pv"}, "spec": {}}], [])


def test_new_data_is_backed_up_after_a_minute() -> None:
    assert check(minutes_ago=0.5) is None
    assert check(minutes_ago=1) == check(scheduled(5), minutes_ago=2, claim_name="") == 0
    assert check(scheduled(1), minutes_ago=2) is None


def test_a_volume_that_was_still_empty_is_backed_up_again() -> None:
    assert check(replace(scheduled(2), volumes=(Volume(name="data", state="Empty"),))) == 1


def test_a_new_location_and_a_lost_backup_get_another_one() -> None:
    assert check(scheduled(5, server="one")) == check(scheduled(5, location="s3://old")) == 0
    assert check(scheduled(5, "Missing")) == 1


def test_a_failure_is_retried_with_backoff() -> None:
    good = scheduled(1440)
    assert check(scheduled(2, "Failed"), good) == 1
    assert check(scheduled(8, "Failed", retries=2), good) is None
    assert check(scheduled(10, "Failed", retries=2), good) == 3
    assert check(scheduled(250, "Partial", retries=99, errors=("a hook",)), good) == 100
    assert check(scheduled(2, "Failed", schedule=""), good) is None


def test_an_unsupported_volume_is_a_warning_and_no_failure() -> None:
    partial = scheduled(60, "Partial", errors=("nfs",), unsupported=("nfs",))
    assert check(partial) is None
    assert reasons(partial) == ["VolumeNotBackedUp"]
    assert reasons(replace(partial, errors=("nfs", "a hook"))) == ["BackupFailed"]
