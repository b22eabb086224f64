"""The route at which a server makes plans. It responds with a `Report`."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from decube.plans.types import Change, Entry, Report, Subject, verdict_of

PLANS_PATH: Final = "/decube/v1/change-plans"
PLANS_URL: Final = f"{PLANS_PATH}?allow_unknown=true"
"""For clients that know the verdict `unknown`. A server of 0.7.0 ignores the query."""
CHANGES_MAX: Final = 2000


class PlanBody(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a client asks for. The server adds the user and its own settings."""

    changes: Annotated[list[Change], msgspec.Meta(max_length=CHANGES_MAX)] = []
    survive: Annotated[int, msgspec.Meta(ge=0, le=1)] = 0
    calls_webhooks: bool = False


def unknown(reason: str, message: str, subject: Subject | None = None) -> Entry:
    """Return an entry about what a plan cannot know. Without a subject, it is about the plan."""
    subject = subject or Subject(kind="", resource="")
    return Entry(
        subject=subject, category="unknown", severity="info", reason=reason, message=message
    )


def unexamined(reason: str, message: str, subject: Subject | None = None) -> Entry:
    """Return an entry about an effect that a plan lacks, so that it cannot be called safe."""
    return replace(unknown(reason, message, subject), severity="warning")


def with_entries(report: Report, more: list[Entry]) -> Report:
    """Return a report with further entries, and the verdict on all."""
    entries = [*report.entries, *more]
    return replace(report, entries=entries, verdict=verdict_of(entries, report.losses))


def with_unknown_as_harm(report: Report) -> Report:
    """Return a report with one of the three verdicts that clients of 0.7.0 can decode."""
    if report.verdict != "unknown":
        return report
    entries = [
        replace(entry, severity="harm") if entry.category == "unknown" else entry
        for entry in report.entries
    ]
    return replace(report, entries=entries, verdict="harm")
