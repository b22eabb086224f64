"""The two versions of events: `v1`, in which they are stored, and `events.k8s.io/v1`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

GROUP: Final = "events.k8s.io"
NEWER_NAMES: Final = {
    "involvedObject": "regarding",
    "message": "note",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
    "reportingComponent": "reportingController",
}
_STORED_NAMES: Final = {newer: name for name, newer in NEWER_NAMES.items()}
_OMITTED: Final = ("reportingController", "reportingInstance")
"""What the newer version omits if it is empty."""


def newer_event(event: Object) -> Object:
    """Return a stored event in the newer version."""
    return {
        NEWER_NAMES.get(name, name): value
        for name, value in event.items()
        if value or NEWER_NAMES.get(name, name) not in _OMITTED
    }


def stored_event(event: Object) -> Object:
    """Return an event of the newer version as it is stored."""
    renamed = {_STORED_NAMES.get(name, name): value for name, value in event.items()}
    return {
        **renamed,
        **{name: renamed.get(name, "") for name in ("reportingComponent", "reportingInstance")},
    }


def stored_field(name: str) -> str:
    """Return the stored name of a field in a selector: `regarding.name`."""
    first, dot, rest = name.partition(".")
    return f"{_STORED_NAMES.get(first, first)}{dot}{rest}"
