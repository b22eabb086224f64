"""The words of a message about alerts, and the body of its webhook. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.text import count_of
from decube.model.timestamps import rfc3339
from decube.notifications.formats import Text, format_lines, in_one_line

if TYPE_CHECKING:
    from decube.alerts.types import Alert, Message

_TITLE_LENGTH_MAX: Final = 150
_TEST: Final = Text("[DeCube] Test", "This is a test. Alerts of this cluster will arrive here.")


def text_of(message: Message) -> Text:
    """Return the title and the body of a message. One without alerts is a test."""
    count = message.firing + message.resolved
    if count == 0:
        return _TEST
    if count == 1:
        return Text(f"[DeCube] {_title_of(message.alerts[0])}", _details_of(message.alerts[0]))
    counts = {"firing": message.firing, "resolved": message.resolved}
    title = ", ".join(f"{count_of(n, 'alert')} {state}" for state, n in counts.items() if n)
    parts = [f"{_title_of(alert)}\n{_details_of(alert)}" for alert in message.alerts]
    if omitted := count - len(message.alerts):
        parts.append(f"And {omitted} more: `decube alerts list --all` shows them.")
    return Text(f"[DeCube] {title}", "\n\n".join(parts))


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
