"""A restore in place names the leases that it ends."""

from __future__ import annotations

from decube.api.leases.names import name_key
from decube.daemon.recovery.planning import RowCollector, plan_recovery
from decube.kit.clock import ManualClock
from decube.model.recovery import Rollback, Rows


def names(**leases: bytes) -> Rows:
    collector = RowCollector()
    for name, lease_id in leases.items():
        collector.put(name_key(name), lease_id)
    return collector.rows


def test_leases_that_were_taken_after_the_snapshot_are_listed() -> None:
    """The restore listed nothing, and two holders ran at once."""
    rollback = Rollback(
        restored=names(kept=b"1", retaken=b"2", released=b"3"),
        later=names(kept=b"1", retaken=b"4", new=b"5"),
        is_complete=True,
        now=ManualClock().now(),
    )
    assert [effect.name for effect in plan_recovery(rollback).consequences] == ["retaken", "new"]
