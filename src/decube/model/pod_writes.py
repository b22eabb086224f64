"""What the flat API passes to the orchestrator when it writes a pod with containers."""

from __future__ import annotations

from typing import NamedTuple


class PodReference(NamedTuple):
    """One pod. With a `resource_version`, a write succeeds only at that version."""

    namespace: str
    name: str
    uid: str
    resource_version: str = ""


class PodPatch(NamedTuple):
    """The fields to set; None keeps a field. Maps are replaced as a whole."""

    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    node_name: str | None = None
    phase: str | None = None
