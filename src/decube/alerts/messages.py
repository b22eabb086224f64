"""The words of a message about alerts, and the body of its webhook. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.text import count_of
from decube.model.timestamps import rfc3339
from decube.notifications.formats import Text, format_lines, in_one_line

if TYPE_CHECKING:
    from decube.alerts.types import Alert, Message

_NO_DETAILS: Final = "This receiver rejected the details: `decube alerts list --all` has them."
_TITLE_LENGTH_MAX: Final = 150
_TEST: Final = Text("[DeCube] Test", "This is a test. Alerts of this cluster will arrive here.")


def text_of(message: Message, length_max: int | None = None) -> Text:
    """Return the title and the body of a message. One that counts no alerts is a test.

    If several alerts exceed `length_max`, each gets only its title.
    """
    count = message.firing + message.resolved
    if count == 0:
        return _TEST
    if count == len(message.alerts) == 1:
        return Text(f"[DeCube] {_title_of(message.alerts[0])}", _details_of(message.alerts[0]))
    counts = {"firing": message.firing, "resolved": message.resolved}
    title = ", ".join(f"{count_of(n, 'alert')} {state}" for state, n in counts.items() if n)
    title = f"[DeCube] {title}"
    if not message.alerts:
        return Text(title, _NO_DETAILS)
    omitted = count - len(message.alerts)
    more = [f"And {omitted} more: `decube alerts list --all` shows them."] if omitted else []
    parts = [f"{_title_of(alert)}\n{_details_of(alert)}" for alert in message.alerts]
    body = "\n\n".join([*parts, *more])
    if length_max is not None and len(f"{title}\n{body}") > length_max:
        hint = more or ["`decube alerts list --all` has the details."]
        body = "\n".join([*map(_title_of, message.alerts), *hint])
    return Text(title, body)


def webhook_body(message: Message) -> bytes:
    """Return the JSON of a webhook."""
    text = text_of(message)
    status = "firing" if message.firing else "resolved" if message.resolved else "test"
    return msgspec.json.encode(
        {
            "id": message.id,
            "status": status,
            "title": text.title,
            "text": text.body,
            "firing": message.firing,
            "resolved": message.resolved,
            "alerts": message.alerts,
        }
    )


def pagerduty_events(message: Message, *, has_details: bool) -> list[dict[str, object]]:
    """Return events for PagerDuty's Events API v2. The id of an alert names its incident."""
    if not message.alerts:
        return [_trigger(message.id, "info", _TEST), _resolve(message.id)]
    events = []
    for alert in message.alerts:
        if alert.resolved_at:
            events.append(_resolve(alert.id))
        elif has_details:
            text = Text(f"[DeCube] {_title_of(alert)}", _details_of(alert))
            events.append(_trigger(alert.id, alert.severity, text))
        else:
            text = Text("[DeCube] 1 alert firing", _NO_DETAILS)
            events.append(_trigger(alert.id, alert.severity, text))
    return events


def _trigger(key: str, severity: str, text: Text) -> dict[str, object]:
    payload = {
        "summary": text.title,
        "source": "DeCube",
        "severity": severity,
        "custom_details": {"details": text.body},
    }
    return {"event_action": "trigger", "dedup_key": key, "payload": payload}


def _resolve(key: str) -> dict[str, object]:
    return {"event_action": "resolve", "dedup_key": key}


def _title_of(alert: Alert) -> str:
    state = "Resolved" if alert.resolved_at else alert.severity.capitalize()
    detail = alert.problem.reason if alert.resolved_at else alert.problem.message
    title = in_one_line(f"{state}: {alert.problem.subject}: {detail}")
    return title if len(title) <= _TITLE_LENGTH_MAX else f"{title[: _TITLE_LENGTH_MAX - 3]}..."


def _details_of(alert: Alert) -> str:
    problem, more = alert.problem, alert.affected_count - len(alert.affected)
    return format_lines(
        {
            "Object": problem.subject,
            "Was" if alert.resolved_at else "Problem": problem.message,
            "Server": alert.server,
            "Affected": ", ".join(alert.affected) + (f" and {more} more" if more else ""),
            "Fired": rfc3339(alert.fired_at),
            "Resolved": rfc3339(alert.resolved_at) if alert.resolved_at else "",
            "Next": "" if alert.resolved_at else problem.next_step,
        }
    )
