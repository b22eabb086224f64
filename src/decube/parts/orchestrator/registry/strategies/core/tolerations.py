"""DefaultTolerationSeconds: how long pods stay on a node that fails."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.taints import TAINT_NOT_READY, TAINT_UNREACHABLE

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_TOLERATED_S: Final = 300


def tolerate_short_failures(spec: Object) -> None:
    """Leave pods on a node that fails for less than five minutes."""
    tolerations = spec.get("tolerations", [])
    missing = [
        {
            "key": taint,
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": _TOLERATED_S,
        }
        for taint in (TAINT_NOT_READY, TAINT_UNREACHABLE)
        if not any(
            one.get("key", "") in ("", taint) and one.get("effect", "") in ("", "NoExecute")
            for one in tolerations
        )
    ]
    if missing:
        spec["tolerations"] = [*tolerations, *missing]
