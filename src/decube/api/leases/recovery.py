"""Reports the named leases that a restore in place takes from their holders."""

from __future__ import annotations

from typing import Final

from decube.api.leases.names import name_key
from decube.model.recovery import RecoveryPlan, Rollback, key_suffix, rows_with_prefix

PREFIX: Final = name_key("")
_MESSAGE: Final = "ends, and another holder can start before its own notices: stop that program"


def report_ended_leases(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Report each name whose current lease is not in the restored data."""
    if not rollback.is_complete:
        return
    for key, lease_id in rows_with_prefix(PREFIX, rollback.later).items():
        if rollback.restored.get(key) != lease_id:
            plan.report("lease", key_suffix(key, PREFIX), "removed", _MESSAGE)
