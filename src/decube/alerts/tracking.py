"""Decides when the alerts of a ledger fire and are resolved. No I/O.

A root cause fires once it has been seen without a gap for the delay. It is resolved once it is
known to have been gone for that long, and for twice as long each time that it came back soon. These
timers are only in memory: a new leader starts them again, which delays alerts but repeats none.

An object that a firing alert affects gets no alert of its own, also if its cause changes, as when
the pods of a lost node become unschedulable.
"""

from __future__ import annotations

from collections import Counter
from datetime import timedelta
from hashlib import sha256
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.alerts.grouping import Group, group_problems
from decube.alerts.types import Alert, Sighting, TrackedAlert
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from datetime import datetime

    from decube.alerts.types import Ledger
    from decube.kit.clock import Clock

ALERTS_MAX: Final = 100
"""Of namespaced objects, and as many others: no team can crowd out the alert of a node."""
_SHARE: Final = 3
"""Beyond that limit, a namespace still gets this many: no team can crowd out another's."""
_WITH_SHARES_MAX: Final = 160
RESOLVED_KEPT: Final = timedelta(hours=1)
_EFFECTS_MAX: Final = 250
_AFFECTED_MAX: Final = 10
_RELAPSES_MAX: Final = 4
_TEXT_LENGTH_MAX: Final = 600
_STORM_KEY: Final = "Alerts/storm"


class Observation(NamedTuple):
    """The problems by key. `uncertain` alerts may go on, although their problem is missing.

    With `is_urgent`, the server is about to exit because its store has stopped.
    """

    problems: Mapping[str, Sighting]
    uncertain: Collection[str] = ()
    is_urgent: bool = False


def stable_id(*parts: object) -> str:
    """Return an id that every server derives from the same parts."""
    return sha256(" ".join(map(str, parts)).encode()).hexdigest()[:24]


def shorten(problem: Problem) -> Problem:
    """Limit the texts of a problem, some of which users write."""
    texts = ("message", "next_step", "reason")
    return replace(problem, **{name: getattr(problem, name)[:_TEXT_LENGTH_MAX] for name in texts})


class AlertTracker:
    """Applies successive observations to a ledger."""

    def __init__(self, delay_s: float, clock: Clock) -> None:
        self._delay_s = delay_s
        self._clock = clock
        self._pending_since_s: dict[str, float] = {}
        self._gone_since_s: dict[str, float] = {}

    def update(self, ledger: Ledger, observation: Observation) -> None:
        """Fire, escalate and resolve alerts."""
        now, now_s = self._clock.now(), self._clock.monotonic_s()
        groups = group_problems(observation.problems)
        firing = {key: seen for key, seen in ledger.alerts.items() if not seen.alert.resolved_at}
        owners = {effect: key for key, tracked in firing.items() for effect in tracked.effects}
        pending = [key for key in groups if key not in firing and key not in owners]
        self._pending_since_s = {key: self._pending_since_s.get(key, now_s) for key in pending}
        due = [key for key in pending if self._is_due(key, groups[key], observation, now_s)]
        present = set(observation.problems)
        if left_out := self._fire(ledger, {key: groups[key] for key in due}, now):
            present.add(_STORM_KEY)
            if _STORM_KEY not in firing:
                _begin(ledger, _STORM_KEY, _storm(left_out), now)
        for key, group in groups.items():
            if (owner := key if key in firing else owners.get(key)) is not None:
                _extend(firing[owner], group, is_own=owner == key)
        watched = {*firing, *owners}
        for key in observation.uncertain:
            watched -= {key, *(firing[key].effects if key in firing else ())}
        self._gone_since_s = {key: self._gone_since_s.get(key, now_s) for key in watched - present}
        for key, tracked in firing.items():
            self._resolve(key, tracked, now, now_s)
        _forget_resolved(ledger, now)

    def _is_due(self, key: str, group: Group, observation: Observation, now_s: float) -> bool:
        sightings = (group.root, *group.effects.values())
        if observation.is_urgent and any(seen.problem.reason == "Unhealthy" for seen in sightings):
            return True
        return now_s - self._pending_since_s[key] >= self._delay_s

    def _fire(self, ledger: Ledger, due: Mapping[str, Group], now: datetime) -> int:
        """Fire as many as there is room for, errors first. Return the number of the others."""
        alerts = (tracked.alert for tracked in ledger.alerts.values())
        counts = Counter(alert.problem.namespace for alert in alerts if not alert.resolved_at)
        left_out = 0
        for key in sorted(due, key=lambda key: (due[key].severity, key)):
            namespace = due[key].root.problem.namespace
            if _has_room(counts, namespace):
                counts[namespace] += 1
                _begin(ledger, key, due[key], now)
            else:
                left_out += 1
        return left_out

    def _resolve(self, key: str, tracked: TrackedAlert, now: datetime, now_s: float) -> None:
        def gone_s(key: str) -> float:
            return now_s - self._gone_since_s.get(key, now_s)

        if gone_s(key) >= self._delay_s * 2**tracked.relapses:
            tracked.alert, tracked.effects = replace(tracked.alert, resolved_at=now), {}
        else:
            effects = tracked.effects.items()
            tracked.effects = {key: name for key, name in effects if gone_s(key) < self._delay_s}


def _begin(ledger: Ledger, key: str, group: Group, now: datetime) -> None:
    ledger.sequence += 1
    earlier = ledger.alerts.get(key)
    alert = Alert(
        id=stable_id(ledger.id, ledger.sequence, key),
        severity=group.severity,
        problem=shorten(group.root.problem),
        server=group.root.server,
        fired_at=now.replace(microsecond=0),
    )
    relapses = min(earlier.relapses + 1, _RELAPSES_MAX) if earlier else 0
    ledger.alerts[key] = tracked = TrackedAlert(alert=alert, relapses=relapses)
    _extend(tracked, group, is_own=True)


def _extend(tracked: TrackedAlert, group: Group, *, is_own: bool) -> None:
    """Add a group to an alert: its own, or else one whose root is an effect of the alert.

    A message that only has new figures is not taken, since each change is a write.
    """
    alert, root = tracked.alert, group.root
    for key, effect in group.effects.items():
        if len(tracked.effects) < _EFFECTS_MAX:
            tracked.effects.setdefault(key, effect.problem.subject)
    if is_own and root.problem.severity == "error" != alert.problem.severity:
        alert = replace(alert, problem=shorten(root.problem), server=root.server)
    count = max(len(tracked.effects), len(group.effects))
    if count > alert.affected_count:
        affected = tuple(islice(dict.fromkeys(tracked.effects.values()), _AFFECTED_MAX))
        alert = replace(alert, affected=affected, affected_count=count)
    tracked.alert = replace(alert, severity=min(alert.severity, group.severity))


def _forget_resolved(ledger: Ledger, now: datetime) -> None:
    """Delete the old resolved alerts that no receiver still takes for firing."""
    told = {alert_id for outbox in ledger.outboxes.values() for alert_id in outbox.told}
    resolved = sorted(
        (tracked.alert.resolved_at, key)
        for key, tracked in ledger.alerts.items()
        if tracked.alert.resolved_at and tracked.alert.id not in told
    )
    for index, (resolved_at, key) in enumerate(reversed(resolved)):
        if index >= ALERTS_MAX or now - resolved_at > RESOLVED_KEPT:
            del ledger.alerts[key]


def _has_room(counts: Counter[str], namespace: str) -> bool:
    """Return whether another alert may fire. `counts` has those of the cluster under ""."""
    if not namespace:
        return counts[""] < ALERTS_MAX
    limit = _WITH_SHARES_MAX if counts[namespace] < _SHARE else ALERTS_MAX
    return counts.total() - counts[""] < limit


def _storm(count: int) -> Group:
    problem = Problem(
        kind="Alerts",
        resource="alerts",
        name="all",
        severity="error",
        reason="TooManyAlerts",
        message=f"{ALERTS_MAX} alerts fire, and {count} more wait until some are resolved",
        next_step="the web page and `decube doctor` list the problems",
    )
    return Group(Sighting(problem), {})
