"""The options of a migration, its observer, and the context that its steps share."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.store.migration.leases import LeaseMirror
    from decube.store.migration.source import PrefixMapping
    from decube.store.migration.target import Target
    from decube.store.remote import RemoteStore


@dataclass(frozen=True, kw_only=True)
class MigrationOptions:
    """The keys and users to migrate, and the options of the cutover (switch).

    A switch that takes longer than `switch_s_max` is undone. `passwords` has those of all users of
    the source; None leaves users and roles out. `raises_revision` lets clients continue with the
    revisions that they know.
    """

    prefixes: PrefixMapping
    passwords: Mapping[str, str] | None = field(default=None, repr=False)
    makes_read_only: bool = True
    switches: bool = True
    raises_revision: bool = True
    switch_s_max: float = 20.0


class MigrationObserver(Protocol):
    """Receives progress reports of a migration, and decides when to cut over."""

    def report_stage(self, stage: str, **details: object) -> None:
        """Report a finished stage."""
        ...

    def report_progress(self, activity: str, done: int, total: int | None) -> None:
        """Report the progress of an activity."""
        ...

    async def confirm_long_revision_gap(self) -> None:
        """Wait until the operator accepts that raising the revision takes hours."""
        ...

    async def wait_for_confirmation(self) -> None:
        """Wait until the operator confirms the cutover."""
        ...


@dataclass(frozen=True, kw_only=True)
class MigrationContext:
    """The two stores of a migration, and the state that its steps share."""

    source: RemoteStore
    target: Target
    leases: LeaseMirror
    options: MigrationOptions
    observer: MigrationObserver
    clock: Clock

    @property
    def prefixes(self) -> PrefixMapping:
        """The mapping of source keys to target keys."""
        return self.options.prefixes


class DivergenceError(Exception):
    """The target has diverged from the source: all keys must be compared again."""
