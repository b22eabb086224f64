"""The file with the state of the latest upgrade. One release writes it, and another may read it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

from decube.installation.layout import Role
from decube.installation.steps import write_file
from decube.kit.errors import Invalid, system_reason

if TYPE_CHECKING:
    from decube.installation.layout import Layout

Outcome = Literal["succeeded", "cancelled", "rolled back", "failed"]
Phase = Literal["snapshot", "switch", "restart", "undo", "done"]


class Release(msgspec.Struct, frozen=True, kw_only=True):
    """A release, and the text of each of its units on this machine."""

    id: str
    version: str
    units: dict[str, str]


class Fallback(msgspec.Struct, frozen=True, kw_only=True):
    """A release that ran here before, and the snapshot of its data, if one was taken."""

    release_id: str
    snapshot_id: str = ""


class Upgrade(msgspec.Struct, kw_only=True):
    """A change from the release `origin` to `target`. The field names are the file format."""

    origin: Release
    target: Release
    timeout_s: float
    """The time that each service has to become healthy."""
    is_rollback: bool = False
    may_restore: bool = True
    """Whether a snapshot may replace data that the older release rejects."""
    fallback: Fallback | None = None
    """What `--rollback` returns to."""
    troubled: tuple[Role, ...] = ()
    """The services that were not healthy before, and so only have to keep running."""
    phase: Phase = "snapshot"
    attempts: int = 0
    """How often the service has started in this phase."""
    snapshot_id: str = ""
    has_target_served: bool = False
    """Whether the target's server was healthy, and so has probably acknowledged writes."""
    kept_data: str = ""
    """The directory with the data that a snapshot has replaced."""
    restored_inode: int = 0
    """That of the restored store's directory, which shows whether it is in place."""
    outcome: Outcome | None = None
    reason: str = ""
    messages: list[str] = []


def read_upgrade(layout: Layout) -> Upgrade | None:
    """Return the running or latest upgrade, None if there was none. Raises `Invalid`."""
    file = layout.upgrade_record
    try:
        return msgspec.json.decode(file.read_bytes(), type=Upgrade)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except msgspec.DecodeError as error:
        hint = "delete it, and check the services with `decube doctor`"
        raise Invalid(f"{file} is damaged: {error}", hint=hint) from error


def write_upgrade(layout: Layout, upgrade: Upgrade) -> None:
    """Replace the record durably. Raises `OSError`."""
    content = msgspec.json.format(msgspec.json.encode(upgrade)) + b"\n"
    write_file(layout.upgrade_record, content, 0o600)
