"""Problems as alerts see them, in one line each."""

from __future__ import annotations

from typing import Any

from decube.alerts.types import Sighting
from decube.model.problems import Problem


def problem(subject: str, reason: str = "Broken", server: str = "", **given: str) -> Sighting:
    """Return an error of an object like `Deployment shop/web`."""
    kind, path = subject.split(" ")
    namespace, _, name = path.rpartition("/")
    group = "" if kind in ("Node", "Pod", "Deployment", "Service") else None
    fields: Any = {"severity": "error", "message": "fails", "namespace": namespace, **given}
    found = Problem(kind=kind, resource="", name=name, group=group, reason=reason, **fields)
    return Sighting(found, server)
