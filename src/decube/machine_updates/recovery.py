"""Stops the plan of a store that went back in time: its machines are no longer as it says."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.model.recovery import decode_object
from decube.model.reserved_keys import MACHINE_PLAN_KEY

if TYPE_CHECKING:
    from decube.model.recovery import RecoveryPlan, Rollback


def stop_restored_plan(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Stop a plan that was running when the restored data was written."""
    restored = decode_object(rollback.restored.get(MACHINE_PLAN_KEY, b""))
    if restored.get("state") == "running":
        stopped = {"state": "stopped", "reason": f"a {rollback.cause} has set the store back"}
        plan.writes[MACHINE_PLAN_KEY] = msgspec.json.encode(restored | stopped)
        message = "is stopped, and upgrades or reboots no machine unless you resume it"
        plan.report("machine plan", str(restored.get("id", "")), "skipped", message)
