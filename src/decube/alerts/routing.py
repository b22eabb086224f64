"""Turns the difference between the alerts and what a receiver knows into messages. No I/O.

Each change has its own message while there are few. Many at once, or those that had to wait for the
rate limit or a full outbox, share one. So no storm sends more than `BURST` messages, and then one
in each `PERIOD_S`.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.alerts.grouping import DISK_REASONS
from decube.alerts.tracking import stable_id
from decube.alerts.types import Message, Outbox, Told

if TYPE_CHECKING:
    from datetime import datetime

    from decube.alerts.storage import Rows
    from decube.alerts.types import Alert, Ledger, Receiver

RECEIVER_KIND: Final = "AlertReceiver"
BURST: Final = 10
PERIOD_S: Final = 300.0
OUTBOX_MAX: Final = 6
_SEPARATE_MAX: Final = 3
_DETAILED_MAX: Final = 10
_BLOCKING_MAX: Final = timedelta(days=1)
"""A receiver that works again after a long time gets the present, not the past."""
_FILLING_MAX: Final = timedelta(days=1)
"""A disk that fills is one incident. But after this time, nobody remembers its warning."""


def queue_messages(ledger: Ledger, rows: Rows, now: datetime) -> None:
    """Bring the outbox of each receiver up to date."""
    ledger.outboxes = {name: ledger.outboxes.get(name) or Outbox() for name in rows.receivers}
    alerts = [tracked.alert for tracked in ledger.alerts.values()]
    silenced = {alert.id for alert in alerts if rows.silence_of(alert.problem, now)}
    ids = {alert.id for alert in alerts}
    for name, receiver in rows.receivers.items():
        outbox = ledger.outboxes[name]
        # An alert has come back before the receiver heard of its end.
        outbox.told = {alert_id: told for alert_id, told in outbox.told.items() if alert_id in ids}
        if len(outbox.messages) > 1 and now - outbox.messages[0].created_at > _BLOCKING_MAX:
            del outbox.messages[0]
        for alert in alerts:
            is_filling = (
                alert.problem.reason in DISK_REASONS and now - alert.fired_at < _FILLING_MAX
            )
            if is_filling and (told := outbox.told.get(alert.id)):
                outbox.told[alert.id] = Told(alert.severity, told.thread)
        visible = filter(None, map(receiver.owner.view_of, alerts)) if receiver.owner else alerts
        news = [
            alert
            for alert in visible
            if (alert.resolved_at and alert.id in outbox.told)
            or (alert.id not in silenced and _is_news(alert, receiver, outbox))
        ]
        _queue(outbox, receiver, news, now)


def _is_news(alert: Alert, receiver: Receiver, outbox: Outbox) -> bool:
    """Return whether an alert fires, and the receiver wants it but does not know its severity."""
    problem, told = alert.problem, outbox.told.get(alert.id)
    return (
        alert.resolved_at is None
        and receiver.type != "heartbeat"
        and (told is None or told.severity != alert.severity)
        and receiver.severity in ("warning", alert.severity)
        and (not receiver.namespaces or problem.namespace in receiver.namespaces)
        and (problem.kind, problem.name) != (RECEIVER_KIND, receiver.name)
    )


def _queue(outbox: Outbox, receiver: Receiver, news: list[Alert], now: datetime) -> None:
    # A clock that was ahead must not use up the future.
    outbox.spent_until_s = min(outbox.spent_until_s, now.timestamp() + BURST * PERIOD_S)
    spent_until_s = max(outbox.spent_until_s, now.timestamp())
    allowed = int(BURST - (spent_until_s - now.timestamp()) / PERIOD_S)
    room = min(allowed, OUTBOX_MAX - len(outbox.messages), _SEPARATE_MAX)
    if not news or room < 1:
        return
    news.sort(
        key=lambda alert: (bool(alert.resolved_at), alert.severity, bool(alert.problem.namespace))
    )
    if receiver.type == "pagerduty":  # Each alert is an incident, so the others wait their turn.
        news = news[:_DETAILED_MAX]
    batches = [[alert] for alert in news] if len(news) <= room else [news]
    outbox.spent_until_s = spent_until_s + len(batches) * PERIOD_S
    for batch in batches:
        changes = (f"{alert.id}:{alert.severity}:{bool(alert.resolved_at)}" for alert in batch)
        resolved = sum(bool(alert.resolved_at) for alert in batch)
        earlier = outbox.told.get(batch[0].id) if len(batch) == 1 else None
        message = Message(
            id=stable_id(receiver.name, *changes),
            created_at=now,
            alerts=tuple(batch[:_DETAILED_MAX]),
            firing=len(batch) - resolved,
            resolved=resolved,
            thread=earlier.thread if earlier else "",
        )
        outbox.messages.append(message)
        for alert in batch:
            told = outbox.told.pop(alert.id, None)
            if not alert.resolved_at:
                outbox.told[alert.id] = Told(alert.severity, told.thread if told else message.id)
