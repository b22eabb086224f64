"""Describes a machine plan as a long operation. Pure."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from decube.kit.text import count_of, join_abbreviated
from decube.model.operations import OperationPhase, OperationStatus

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.machine_updates.types import Plan

_NAMES_MAX: Final = 5
_PHASES: Final[Mapping[str, OperationPhase]] = {
    "running": "Running",
    "stopped": "Stopped",
    "succeeded": "Succeeded",
    "cancelled": "Cancelled",
}
_VERBS: Final = {"prepare": "preparing", "apply": "working on", "check": "checking"}


def status_of_plan(plan: Plan) -> OperationStatus:
    """Return what users see of the plan among all operations."""
    is_pending = (plan.state, plan.step) == ("running", "upload")
    subject = count_of(len(plan.machines), "machine")
    return OperationStatus(
        kind=plan.work.action,
        id=plan.id,
        subject=f"{subject}, dry run" if plan.dry_run else subject,
        user=plan.created_by,
        phase="Pending" if is_pending else _PHASES[plan.state],
        step=_describe_step(plan) if plan.state == "running" else "",
        done=sum(machine.outcome != "pending" for machine in plan.machines),
        total=len(plan.machines),
        unit="machines",
        errors=(plan.reason,) if plan.state in ("stopped", "cancelled") else (),
        created_at=_time_of(plan.created_s),
        finished_at=_time_of(plan.ended_s),
        on_failover="any server continues it",
        command=f"{plan.command} --status",
    )


def _describe_step(plan: Plan) -> str:
    if plan.step == "upload":
        return "waiting for its command to upload the files and to start it"
    busy = [machine.name for machine in plan.machines if machine.is_busy]
    return f"{_VERBS[plan.step]} {join_abbreviated(busy, _NAMES_MAX)}"


def _time_of(unix_s: int) -> datetime | None:
    return datetime.fromtimestamp(unix_s, UTC) if unix_s else None
