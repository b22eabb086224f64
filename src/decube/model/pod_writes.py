"""The arguments with which DeCube's own pod API writes a pod of the orchestrator."""

from __future__ import annotations

from typing import NamedTuple


class PodReference(NamedTuple):
    """Identifies a pod. `resource_version`, if set, is a precondition for writes."""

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
