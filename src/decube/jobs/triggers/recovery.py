"""Plans how triggers are repaired after a rollback of the store. Pure and idempotent.

A trigger's secret is a credential, and a delivery's record prevents a second run. So later data can
only take away: a secret that was replaced or deleted stays invalid, a pause stays, and all known
records are kept. Absence revokes nothing, because the later store may be a new, empty one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.triggers.rows import DELIVERIES, REVOCATIONS
from decube.jobs.triggers.types import TRIGGERS, Trigger
from decube.kit.documents.unknown_fields import keep_unknown_fields
from decube.model.recovery import decode_object, rows_with_prefix

if TYPE_CHECKING:
    from decube.model.recovery import RecoveryPlan, Rollback

TRIGGER_PREFIXES: Final = (TRIGGERS.prefix(), DELIVERIES.prefix, REVOCATIONS.prefix)


def plan_triggers(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Add the repairs of triggers and their delivery records to a recovery plan."""
    for prefix in (DELIVERIES.prefix, REVOCATIONS.prefix):
        rows = rows_with_prefix(prefix, rollback.later)
        plan.writes |= {key: value for key, value in rows.items() if key not in rollback.restored}
    for key, value in rows_with_prefix(TRIGGERS.prefix(), rollback.restored).items():
        if (trigger := _decode(value)) is None:
            continue  # it accepts no deliveries
        later = _decode((rollback.later or {}).get(key, b""))
        if (repaired := _repair(rollback, trigger, later, plan)) != trigger:
            old, new = (decode_object(msgspec.json.encode(item)) for item in (trigger, repaired))
            merged = keep_unknown_fields(decode_object(value), old, new)
            plan.writes[key] = msgspec.json.encode(merged)


def _decode(value: bytes) -> Trigger | None:
    try:
        return msgspec.json.decode(value, type=Trigger)
    except msgspec.DecodeError:
        return None


def _repair(
    rollback: Rollback, trigger: Trigger, later: Trigger | None, plan: RecoveryPlan
) -> Trigger:
    """Return a restored trigger as it may go on, given its version in the later data."""
    name, spec, status = trigger.metadata.name, trigger.spec, trigger.status
    if later is not None and later.spec.paused:
        spec = replace(spec, paused=True)
    if spec.secrets and REVOCATIONS.row(spec.secret_id).key in (rollback.later or {}):
        spec = replace(spec, secrets="", previous_secret_expires_at="")
        message = (
            f"its secret stays revoked: `decube jobs triggers rotate {name}` creates a new one"
        )
        plan.report("trigger", name, "revoked", message)
    if rollback.is_complete and later is not None:
        not_before_s = later.status.not_before_s
    else:
        not_before_s = int(rollback.now.timestamp()) + 1
        if spec.secrets and spec.scheme == "github":
            message = "its latest deliveries could be replayed once, until its secret is replaced"
            plan.report("trigger", name, "valid", message)
    status = replace(status, not_before_s=max(status.not_before_s, not_before_s))
    return replace(trigger, spec=spec, status=status)
