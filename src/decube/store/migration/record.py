"""The record of a migration. It is a key of the target until the migration is finished."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

import msgspec

from decube.model.recovery import TIMELINE_KEY
from decube.model.reserved_keys import JOBS_PAUSED_KEY, LEADER_KEY, SERVER_SECRETS

RECORD_KEY: Final = b"/decube/migration"
FILLER_KEY: Final = b"/decube/migration-revision"
"""Written to raise the target's revision, and to mark the transactions of a migration."""
OWN_KEYS: Final = SERVER_SECRETS | {
    RECORD_KEY,
    FILLER_KEY,
    JOBS_PAUSED_KEY,
    LEADER_KEY,
    TIMELINE_KEY,
}
"""The keys that are not part of the data."""


class Stage(StrEnum):
    """The stage of a migration."""

    COPYING = "copying"
    SWITCHED = "switched"
    """Clients use the target, unless the switch is incomplete."""


class MigrationRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A migration's checkpoint: the keys before `cursor` match the source at `revision`.

    An empty cursor stands for the end: all keys. `source` is the cluster's id. `writes` counts the
    records that were written, so that each one differs from the others.
    """

    source: int
    prefix: bytes = b""
    to_prefix: bytes = b""
    stage: Stage = Stage.COPYING
    cursor: bytes = b"\0"
    revision: int = 0
    writes: int = 0

    def belongs_to_migration(self, source: int, prefix: bytes, to_prefix: bytes) -> bool:
        """Return whether this record belongs to a migration with this source and these prefixes."""
        return (self.source, self.prefix, self.to_prefix) == (source, prefix, to_prefix)

    def advanced_to(self, *, revision: int, cursor: bytes | None = None) -> MigrationRecord:
        """Return a copy with a later revision, and optionally a later cursor."""
        return msgspec.structs.replace(
            self, revision=revision, cursor=self.cursor if cursor is None else cursor
        )
