"""Decides which scheduled backups have expired. Pure."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.kit.retention import Periods, Policy, Saved, select_expired

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import tzinfo

    from decube.backups.types import Backup, Retention

_EXTRAS_AGE: Final = timedelta(days=1)
_EXTRAS_MAX: Final = 50


def expired_backups(backups: Iterable[Backup], keep: Retention, zone: tzinfo) -> list[Backup]:
    """Return the restorable backups of one namespace that no rule keeps.

    Complete and partial backups are counted apart, so that failures never displace a complete one.

    The repair of a mistake creates volumes and images, and so causes extra backups of the damage.
    They displace no backup that was taken on time, and for a day not each other.
    """
    periods = Periods(daily=keep.daily, weekly=keep.weekly, monthly=keep.monthly)
    policy = Policy(keep.last, periods, zone)
    newest_first = sorted(backups, key=lambda backup: backup.created_at, reverse=True)
    expired = []
    for phase in ("Succeeded", "Partial"):
        alike = [backup for backup in newest_first if backup.phase == phase]
        on_time = [backup for backup in alike if not backup.is_extra]
        kept = _kept_by_policy(alike, policy) | _kept_by_policy(on_time, policy)
        kept.update(
            backup.id
            for backup in alike[:_EXTRAS_MAX]
            if backup.is_extra and newest_first[0].created_at - backup.created_at < _EXTRAS_AGE
        )
        expired += [backup for backup in alike if backup.id not in kept]
    return expired


def _kept_by_policy(backups: Sequence[Backup], policy: Policy) -> set[str]:
    items = [Saved(backup.id, backup.created_at) for backup in backups]
    return {item.id for item in items}.difference(select_expired(items, policy))
