"""Writes the consequences of a recovery to the log."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

if TYPE_CHECKING:
    from decube.model.recovery import RecoveryPlan

_LOGGED_MAX: Final = 200
_log = structlog.get_logger("decube.recovery")


def log_plan(plan: RecoveryPlan) -> None:
    """Log what an applied plan means, up to a limit."""
    for item in plan.consequences[:_LOGGED_MAX]:
        _log.warning(
            "the store went back in time", kind=item.kind, name=item.name, effect=item.message
        )
    if (omitted := len(plan.consequences) - _LOGGED_MAX) > 0:
        hint = "`decube jobs runs --state in_doubt` lists the runs that wait for a decision"
        _log.warning("more objects went back in time", count=omitted, hint=hint)
