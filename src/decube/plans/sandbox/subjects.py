"""Names objects for a report, and collects what a sandbox cannot know."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.metadata import key_of
from decube.plans.types import Entry, Subject

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject


def new_subject(kind: ResourceKind, namespace: str = "", name: str = "") -> Subject:
    """Return the subject for an object, or for all objects of a kind."""
    return Subject(
        kind=kind.kind, resource=kind.resource, group=kind.group, namespace=namespace, name=name
    )


def subject_of(kind: ResourceKind, obj: AnyObject) -> Subject:
    """Return the subject for an object."""
    return new_subject(kind, *key_of(obj))


class Unknowns:
    """The assumptions that a sandbox has made, each once."""

    def __init__(self) -> None:
        self.entries: dict[tuple[Subject, str], Entry] = {}

    def add(self, subject: Subject, reason: str, message: str) -> None:
        """Record an assumption about an object."""
        self.entries[subject, reason] = Entry(
            subject=subject, category="unknown", severity="info", reason=reason, message=message
        )
