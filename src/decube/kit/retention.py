"""The one rule by which snapshots, backups of etcd and backups of applications expire. Pure."""

from __future__ import annotations

import re
from datetime import UTC
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime, tzinfo

COUNT_DEFAULT: Final = 10
_PATTERNS: Final = {"hourly": "%Y-%j-%H", "daily": "%Y-%j", "weekly": "%G-%V", "monthly": "%Y-%m"}
_RULE: Final = re.compile(rf"({'|'.join(_PATTERNS)})=([0-9]{{1,4}})")


class Periods(NamedTuple):
    """For how many hours, days, weeks and months the last item of each is kept."""

    hourly: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0


class Policy(NamedTuple):
    """Keeps the `last` items and those of `periods`, except what was created before `not_before`.

    The newest item always stays.
    """

    last: int
    periods: Periods = Periods()
    zone: tzinfo = UTC
    not_before: datetime | None = None


class Saved(NamedTuple):
    """What retention knows of a snapshot or a backup."""

    id: str
    created_at: datetime
    revision: int = 0
    is_latest: bool = False
    """It has just been taken, whatever its time and revision say."""
    is_extra: bool = False
    """It was taken between the scheduled ones, and does not count towards the last ones."""
    is_pinned: bool = False
    is_damaged: bool = False


_AUTOMATIC: Final = Periods(hourly=24, daily=7, weekly=4)


def parse_periods(text: str, count: int = COUNT_DEFAULT) -> Periods:
    """Read `auto`, `none` or rules such as `daily=7,weekly=4`. Raises `ValueError`.

    `auto` adds nothing to a `count` that somebody has chosen for the size of a disk or bucket.
    """
    if text in ("auto", "none"):
        return _AUTOMATIC if text == "auto" and count == COUNT_DEFAULT else Periods()
    rules = [_RULE.fullmatch(rule.strip()) for rule in text.split(",")]
    counts = {rule[1]: int(rule[2]) for rule in rules if rule}
    if len(counts) < len(rules):
        raise ValueError(
            f'"{text}" is not auto, none, or like hourly=24,daily=7,weekly=4,monthly=6'
        )
    return Periods(**counts)


def select_expired(items: Sequence[Saved], policy: Policy) -> list[str]:
    """Return the ids of the items that a policy does not keep, in their order.

    A damaged item displaces no intact one, and stays for as long as it would if it were intact.
    """
    kept = _select_kept([item for item in items if not item.is_damaged], policy)
    damaged = {item.id for item in items if item.is_damaged}
    kept |= damaged & _select_kept(items, policy)
    return [item.id for item in items if item.id not in kept]


def _select_kept(items: Sequence[Saved], policy: Policy) -> set[str]:
    """Keep what is new by time or by revision, since neither order is reliable alone.

    Clocks can be wrong, and an etcd that was restored continues at a lower revision.
    """
    kept = {item.id for item in items if item.is_pinned or item.is_latest}
    on_time = [item for item in items if not item.is_extra]
    recent = _last_of_periods(items, policy)
    for order in (_by_time, _by_revision):
        newest_first = sorted(on_time, key=order, reverse=True)
        kept.update(item.id for item in newest_first[:1])
        recent += newest_first[: policy.last]
    limit = policy.not_before
    return kept | {item.id for item in recent if limit is None or item.created_at >= limit}


def _last_of_periods(items: Sequence[Saved], policy: Policy) -> list[Saved]:
    """Only periods that have an item count, so nothing expires while there are no new items."""
    newest_first = sorted(items, key=attrgetter("created_at"), reverse=True)
    kept: list[Saved] = []
    for rule, pattern in _PATTERNS.items():
        by_period: dict[str, Saved] = {}
        for item in newest_first:
            by_period.setdefault(item.created_at.astimezone(policy.zone).strftime(pattern), item)
        kept += list(by_period.values())[: getattr(policy.periods, rule)]
    return kept


def _by_time(item: Saved) -> tuple[bool, datetime]:
    return item.is_latest, item.created_at


def _by_revision(item: Saved) -> tuple[bool, int, datetime]:
    return item.is_latest, item.revision, item.created_at
