"""Decides which scheduled backups have expired. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import tzinfo

    from decube.backups.types import Backup, Retention

_PERIODS: Final = {"daily": "%Y-%j", "weekly": "%G-%V", "monthly": "%Y-%m"}


def expired_backups(backups: Iterable[Backup], keep: Retention, zone: tzinfo) -> list[Backup]:
    """Return the restorable backups of one namespace that no rule keeps.

    Complete and partial backups are counted apart, so that failures never displace a complete one.
    Only periods that have a backup count, so nothing expires while there are no new backups.
    """
    newest_first = sorted(backups, key=lambda backup: backup.created_at, reverse=True)
    expired = []
    for phase in ("Succeeded", "Partial"):
        alike = [backup for backup in newest_first if backup.phase == phase]
        kept = {backup.id for backup in alike[: max(keep.last, 1)]}
        for rule, pattern in _PERIODS.items():
            by_period: dict[str, str] = {}
            for backup in alike:
                by_period.setdefault(
                    backup.created_at.astimezone(zone).strftime(pattern), backup.id
                )
            kept.update(list(by_period.values())[: getattr(keep, rule)])
        expired += [backup for backup in alike if backup.id not in kept]
    return expired
