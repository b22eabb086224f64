"""The RuntimeClass admission plugin: copies `overhead` and `scheduling` into a pod."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.errors import forbidden
from decube.kube.kinds import PODS, RUNTIME_CLASSES
from decube.kube.metadata import name_or_generate_name
from decube.kube.resource_lists import parse_resources

if TYPE_CHECKING:
    from decube.kube.api import Pod
    from decube.registry.cache.listers import ObjectLister


async def admit_runtime_class(pod: Pod, listers: ObjectLister | None) -> None:
    """Apply the pod's RuntimeClass. Raises `StatusError` if it is missing or conflicts."""
    spec = pod["spec"]
    if listers is None or ("runtimeClassName" not in spec and "overhead" not in spec):
        return
    pod_name = name_or_generate_name(pod)
    name, runtime_class = spec.get("runtimeClassName"), None
    if name is not None:
        runtime_class = await listers.get_from_cache_or_store(RUNTIME_CLASSES, "", name)
        if runtime_class is None:
            message = f'pod rejected: RuntimeClass "{name}" not found'
            raise forbidden(PODS, pod_name, message)
    overhead = (runtime_class or {}).get("overhead", {}).get("podFixed")
    if spec.get("overhead") and _parse_overhead_quantities(
        spec["overhead"]
    ) != _parse_overhead_quantities(overhead):
        message = (
            "Pod's Overhead doesn't match RuntimeClass's defined Overhead"
            if overhead
            else "Pod Overhead set without corresponding RuntimeClass defined Overhead"
        )
        raise forbidden(PODS, pod_name, f"pod rejected: {message}")
    if overhead:
        spec["overhead"] = dict(overhead)
    scheduling = (runtime_class or {}).get("scheduling", {})
    selector = dict(spec.get("nodeSelector", {}))
    for key, value in scheduling.get("nodeSelector", {}).items():
        if selector.setdefault(key, value) != value:
            message = (
                f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; "
                f"pod.spec.nodeSelector[{key}] = {selector[key]}"
            )
            raise forbidden(PODS, pod_name, message)
    if selector:
        spec["nodeSelector"] = selector
    tolerations = spec.get("tolerations", [])
    present = {frozenset(toleration.items()) for toleration in tolerations}
    missing = [
        toleration
        for toleration in scheduling.get("tolerations", ())
        if frozenset(toleration.items()) not in present
    ]
    if missing:
        spec["tolerations"] = [*tolerations, *missing]


def _parse_overhead_quantities(resources: dict[str, str] | None) -> dict[str, int]:
    return {name: quantity.nano for name, quantity in parse_resources(resources).items()}
