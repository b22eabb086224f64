"""RuntimeClass: a pod gets what its runtime needs besides its containers, and where that runs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import PODS, RUNTIME_CLASSES

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers


async def use_runtime(pod: Object, known: Listers | None) -> None:
    """Complete a pod from its RuntimeClass. Raises `Refused`."""
    if known is None:
        return
    spec, pod_name = pod["spec"], pod["metadata"].get("name", "")
    name, found = spec.get("runtimeClassName"), None
    if name is not None:
        found = await known.get(RUNTIME_CLASSES, "", name)
        if found is None:
            text = f'pod rejected: RuntimeClass "{name}" not found'
            raise forbidden(PODS, pod_name, text)
    overhead = (found or {}).get("overhead", {}).get("podFixed")
    if spec.get("overhead") and spec["overhead"] != overhead:
        text = (
            "Pod's Overhead doesn't match RuntimeClass's defined Overhead"
            if overhead
            else "Pod Overhead set without corresponding RuntimeClass defined Overhead"
        )
        raise forbidden(PODS, pod_name, f"pod rejected: {text}")
    if overhead:
        spec["overhead"] = dict(overhead)
    scheduling = (found or {}).get("scheduling", {})
    selector = dict(spec.get("nodeSelector", {}))
    for key, value in scheduling.get("nodeSelector", {}).items():
        if selector.setdefault(key, value) != value:
            text = (
                f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; "
                f"pod.spec.nodeSelector[{key}] = {selector[key]}"
            )
            raise forbidden(PODS, pod_name, text)
    if selector:
        spec["nodeSelector"] = selector
    tolerations = spec.get("tolerations", [])
    missing = [one for one in scheduling.get("tolerations", ()) if one not in tolerations]
    if missing:
        spec["tolerations"] = [*tolerations, *missing]
