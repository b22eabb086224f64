"""Alerts, their receivers and silences, as the API shows them and the store keeps them."""

from __future__ import annotations

from datetime import datetime
from fnmatch import fnmatchcase
from typing import Annotated, Literal

import msgspec

from decube.model.problems import Problem

Severity = Literal["error", "warning"]
ReceiverType = Literal["mail", "slack", "teams", "pagerduty", "webhook", "heartbeat"]
Time = Annotated[datetime, msgspec.Meta(tz=True)]


class Alert(msgspec.Struct, frozen=True, kw_only=True):
    """A root cause that has lasted, with the objects that it affects.

    `id` stays until it is resolved. `severity` is the highest so far, of the cause or an effect.
    `server` is set if only that server sees the problem. `affected` has the first of
    `affected_count` objects.
    """

    id: str
    severity: Severity
    problem: Problem
    server: str = ""
    affected: tuple[str, ...] = ()
    affected_count: int = 0
    fired_at: Time
    resolved_at: Time | None = None


class ListedAlert(Alert, frozen=True, kw_only=True):
    """An alert, with the id of a silence that matches it."""

    silenced_by: str = ""


class SilenceRule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Patterns for the root cause of an alert, with `*` and `?`. An empty one matches all."""

    kind: str = ""
    namespace: str = ""
    name: str = ""
    reason: str = ""

    def matches(self, problem: Problem) -> bool:
        """Return whether all patterns match, in any case. A run also has the name of its job."""
        fields = (
            (self.kind, [problem.kind]),
            (self.namespace, [problem.namespace]),
            (self.name, [problem.name, problem.title]),
            (self.reason, [problem.reason]),
        )
        return all(
            not pattern or any(fnmatchcase(text.lower(), pattern.lower()) for text in texts)
            for pattern, texts in fields
        )


class AlertOwner(msgspec.Struct, frozen=True):
    """The namespace whose members manage a receiver or silence. A later one has another `uid`."""

    namespace: str
    uid: str
    created_at: Time

    def view_of(self, alert: Alert) -> Alert | None:
        """Return what the members may know of an alert; None if it is not theirs."""
        if alert.problem.namespace != self.namespace or alert.fired_at < self.created_at:
            return None
        own = tuple(subject for subject in alert.affected if f" {self.namespace}/" in subject)
        return msgspec.structs.replace(alert, affected=own)


class SilenceDraft(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A new silence, which begins at once."""

    match: SilenceRule = SilenceRule()
    duration_seconds: int
    comment: str = ""


class Silence(msgspec.Struct, frozen=True, kw_only=True):
    """Until `ends_at`, no receiver is told that a matching alert fires."""

    id: str
    match: SilenceRule
    ends_at: Time
    comment: str = ""
    user: str = ""
    owner: AlertOwner | msgspec.UnsetType = msgspec.UNSET


class Destination(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Where messages go: mail addresses in `to`, or else a `url`. It is stored encrypted.

    Without `mail_server`, mail goes through the server of the settings `notifications`.
    For PagerDuty, `url` is an integration key, or a URL with `?routing_key=KEY`.
    """

    type: ReceiverType
    to: tuple[str, ...] = ()
    url: str = ""
    mail_server: str = ""
    mail_username: str = ""
    mail_password: str = ""
    mail_sender: str = ""

    def __repr__(self) -> str:
        return f"Destination({self.type})"


class ReceiverDraft(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A receiver gets the alerts of at least `severity`; with `namespaces`, only theirs."""

    destination: Destination
    severity: Severity = "warning"
    namespaces: tuple[str, ...] = ()


class Receiver(msgspec.Struct, frozen=True, kw_only=True):
    """A receiver without its secrets. `target` has its mail addresses, or the host of its URL."""

    name: str
    type: ReceiverType
    target: str
    severity: Severity = "warning"
    namespaces: tuple[str, ...] = ()


class StoredReceiver(Receiver, frozen=True, kw_only=True):
    """A receiver with its encrypted `Destination`. `uid` is new when that changes.

    The name of one with an `owner` is `NAMESPACE:NAME`. An administrator's receiver for one team
    has that as `team`, and ends with it too.
    """

    uid: str
    encrypted: str
    owner: AlertOwner | msgspec.UnsetType = msgspec.UNSET
    team: AlertOwner | msgspec.UnsetType = msgspec.UNSET


class ListedReceiver(Receiver, frozen=True, kw_only=True):
    """A receiver, why its last delivery failed, and the number of messages that wait for it."""

    error: str = ""
    waiting: int = 0


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """What one receiver is told at once. `alerts` are the first of `firing` and `resolved`.

    Each attempt has the same `id` and content.
    """

    id: str
    created_at: Time
    alerts: tuple[Alert, ...]
    firing: int = 0
    resolved: int = 0
    thread: str = ""
    """The id of the first message about its only alert, if this is a later one."""


class Sighting(msgspec.Struct, frozen=True):
    """A problem, and the server that alone can see it, or ""."""

    problem: Problem
    server: str = ""


class ServerReport(msgspec.Struct, frozen=True):
    """The problems of a server's local sources, including the sources that failed."""

    problems: tuple[Problem, ...] = ()


class TrackedAlert(msgspec.Struct, kw_only=True):
    """An alert, the subjects of its effects by key, and how often it has come back soon."""

    alert: Alert
    effects: dict[str, str] = {}
    relapses: int = 0


class Told(msgspec.Struct, frozen=True):
    """The severity with which a receiver knows an alert, and the first message about it."""

    severity: Severity
    thread: str


class Outbox(msgspec.Struct, kw_only=True):
    """What a receiver knows once it has the `messages`, by the ids of alerts."""

    told: dict[str, Told] = {}
    messages: list[Message] = []
    spent_until_s: float = 0.0
    """Each message moves this Unix time forward, which limits their rate."""
    error: str = ""


class Ledger(msgspec.Struct, kw_only=True):
    """All that outlasts a leader: alerts by the key of their root cause, outboxes by receiver.

    `version` counts the writes to the store, and `sequence` the alerts that have fired. `writer`
    is a random name of the server that holds this copy, or has stored it.
    """

    id: str
    writer: str = ""
    version: int = 0
    sequence: int = 0
    alerts: dict[str, TrackedAlert] = {}
    outboxes: dict[str, Outbox] = {}


class AlertList(msgspec.Struct, frozen=True, kw_only=True):
    """Firing alerts, then recently resolved ones. Without `receivers` nothing is evaluated."""

    alerts: list[ListedAlert]
    receivers: int


class ReceiverList(msgspec.Struct, frozen=True, kw_only=True):
    """All receivers."""

    receivers: list[ListedReceiver]


class SilenceList(msgspec.Struct, frozen=True, kw_only=True):
    """The silences that have not ended."""

    silences: list[Silence]
