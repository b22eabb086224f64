"""Describes a rotation as a long operation. Pure."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from decube.keyring.phases import PHASES
from decube.model.operations import OperationStatus

if TYPE_CHECKING:
    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import Rotation

_STALL_S: Final = 60.0
_COMMAND: Final = "decube keyring status"


def status_of_rotation(name: KeyName, rotation: Rotation, now_s: float) -> OperationStatus:
    """Return what users see of a key's latest rotation among all operations."""
    started_at = datetime.fromtimestamp(rotation.started_s, UTC)
    is_stalled = rotation.is_running and now_s - rotation.changed_s > _STALL_S
    return OperationStatus(
        kind="rotation",
        id=f"{name}-{started_at:%Y%m%d-%H%M%S}",
        subject=name,
        user=rotation.user,
        phase="Running" if rotation.is_running else "Succeeded",
        step=f"in the phase {rotation.phase}" if rotation.is_running else "",
        done=PHASES[name].index(rotation.phase),
        total=len(PHASES[name]) - 1,
        unit="phases",
        stall=f"`{_COMMAND}` names what it waits for" if is_stalled else "",
        notes=tuple(f"it has not waited for {dependent}" for dependent in rotation.left_behind),
        created_at=started_at,
        finished_at=None
        if rotation.is_running
        else datetime.fromtimestamp(rotation.changed_s, UTC),
        on_failover="the next leader continues it",
        cancel_obstacle="the new key may already be in use, so it only goes forward; "
        "`decube keyring finish` ends its waiting",
        command=_COMMAND,
    )
