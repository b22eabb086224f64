"""Types for repairing a store after a rollback, by a restore or a standby's promotion.

Runs may have executed and credentials may have been revoked since the data was written. Each part
plans its corrections with a pure function of a `Rollback`, so that a dry run and the restore itself
report the same. `daemon/recovery` reads the rows and applies the plans.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

type Rows = dict[bytes, bytes]
Outcome = Literal["finished", "continues", "in_doubt", "skipped", "removed", "revoked", "valid"]

TIMELINE_KEY: Final = b"/decube/timeline"


class Timeline(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored record of when and why the store was last rolled back.

    `cluster_id` is that of the etcd that has the data. Another id means that etcd was restored.
    `ancestors` has, for each such restore, the earlier id and the last revision that was kept.
    `needs_recovery` is set by a server that has detected a restore with the same cluster id.
    `created_at` is the time of the first record, so an emptied etcd gets a later one.
    """

    cluster_id: int = 0
    rolled_back_at: str = ""
    cause: Literal["restore", "promotion"] = "restore"
    ancestors: tuple[tuple[int, int], ...] = ()
    needs_recovery: bool = False
    created_at: str = ""

    @property
    def written_at(self) -> str:
        """When the store was first used, or last rolled back."""
        return max(self.created_at, self.rolled_back_at)


def read_timeline(value: bytes) -> Timeline:
    """Decode the record of the store's last rollback. Raises `Corrupt`."""
    try:
        return msgspec.json.decode(value, type=Timeline)
    except ValueError as error:
        raise Corrupt(f"{TIMELINE_KEY.decode()} is damaged") from error


class Consequence(msgspec.Struct, frozen=True):
    """The effect of a restore on one run, schedule, notification, credential or binding."""

    kind: str
    name: str
    outcome: Outcome
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollback:
    """The keys and values that a store was rolled back to, and any newer data still known.

    `later` has the same ranges from newer data, or is None. With `is_complete` nothing happened
    after `later`: it is the store that a restore in place replaces.
    """

    restored: Mapping[bytes, bytes]
    now: datetime
    later: Mapping[bytes, bytes] | None = None
    is_complete: bool = False
    cause: Literal["restore", "promotion"] = "restore"


@dataclass(slots=True)
class RecoveryPlan:
    """The writes that repair a rolled-back store (None deletes), and a report of their effects.

    Tokens that are issued before `not_before_s` would count as revoked.
    """

    writes: dict[bytes, bytes | None] = field(default_factory=dict)
    consequences: list[Consequence] = field(default_factory=list)
    not_before_s: int = 0

    def report(self, kind: str, name: str, outcome: Outcome, message: str) -> None:
        """Record the effect of the restore on one object, for the report to the user."""
        self.consequences.append(Consequence(kind, name, outcome, message))


def rows_with_prefix(prefix: bytes, rows: Mapping[bytes, bytes] | None) -> Rows:
    """Return the key-value pairs whose keys have a prefix."""
    return {key: value for key, value in (rows or {}).items() if key.startswith(prefix)}


def key_suffix(key: bytes, prefix: bytes) -> str:
    """Return the rest of a key after its prefix, for a message."""
    return key.removeprefix(prefix).decode(errors="backslashreplace")


def decode_object(value: bytes) -> dict[str, Any]:
    """Decode a stored value as a JSON object; return an empty one if it is corrupt."""
    try:
        return msgspec.json.decode(value, type=dict[str, Any])
    except ValueError:
        return {}
