"""The route at which a server makes plans. It responds with a `Report`."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from decube.plans.types import Change, Entry, Subject

PLANS_PATH: Final = "/decube/v1/change-plans"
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
