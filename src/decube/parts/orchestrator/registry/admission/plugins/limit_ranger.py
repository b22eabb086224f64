"""LimitRanger: containers get the defaults of their namespace, and must keep to its limits."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from decube.kit.offload import offload
from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import (
    LIMIT_RANGES,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
)
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    parse_resources,
    pod_limits,
    pod_requests,
)
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.model.quantities import Quantity
    from decube.parts.orchestrator.registry.cache.listers import Listers

_FAULTS_MAX: Final = 256
_NOTE: Final = "kubernetes.io/limit-ranger"


async def set_usual_resources(pod: Object, known: Listers | None) -> None:
    """Set the defaults of containers."""
    ranges = [] if known is None else await known.all(LIMIT_RANGES, pod["metadata"]["namespace"])
    for one in ranges:
        await offload(await _weight(pod, one), _set_defaults, pod, one["spec"].get("limits") or ())


async def check_limits(pod: Object, known: Listers | None) -> None:
    """Check the limits of a complete pod. Raises `Refused`."""
    ranges = [] if known is None else await known.all(LIMIT_RANGES, pod["metadata"]["namespace"])
    for one in ranges:
        found = (
            fault for limit in one["spec"].get("limits") or () for fault in _faults(pod, limit)
        )
        if faults := await offload(await _weight(pod, one), _first, found):
            raise forbidden(PODS, pod["metadata"].get("name", ""), _joined(faults))


async def check_claim_limits(claim: Object, known: Listers | None) -> None:
    """Check how much storage is requested. Raises `Refused`."""
    ranges = [] if known is None else await known.all(LIMIT_RANGES, claim["metadata"]["namespace"])
    requests = parse_resources(claim["spec"].get("resources", {}).get("requests"))
    for one in ranges:
        faults = [
            fault
            for limit in one["spec"].get("limits") or ()
            if limit["type"] == PERSISTENT_VOLUME_CLAIMS.kind
            for fault in _range_faults(limit, requests, None)
        ]
        if faults:
            raise forbidden(
                PERSISTENT_VOLUME_CLAIMS, claim["metadata"].get("name", ""), _joined(faults)
            )


async def _weight(pod: Object, limit_range: Object) -> int:
    """Return the weight of comparing each container with each limit."""
    containers = len(pod["spec"]["containers"] or ()) + len(pod["spec"].get("initContainers", ()))
    limits = await weight_of(LIMIT_RANGES, {"spec": limit_range["spec"]})
    return await weight_of(PODS, pod) + containers * limits // 10


def _first(faults: Iterator[str]) -> list[str]:
    return list(islice(faults, _FAULTS_MAX))


def _joined(faults: list[str]) -> str:
    return faults[0] if len(faults) == 1 else f"[{', '.join(dict.fromkeys(faults))}]"


def _set_defaults(pod: Object, limits: Any) -> None:  # noqa: ANN401 - the limits of one object
    """Set the missing requests and limits of containers, and note which."""
    usual: dict[str, dict[str, str]] = {"requests": {}, "limits": {}}
    for limit in limits:
        if limit["type"] == "Container":
            usual["requests"] |= limit.get("defaultRequest", {})
            usual["limits"] |= limit.get("default", {})
    notes: list[str] = []
    spec = pod["spec"]
    for title, containers in (
        ("container", spec["containers"] or ()),
        ("init container", spec.get("initContainers", ())),
    ):
        for container in containers:
            resources = container["resources"] = dict(container.get("resources", {}))
            for side, amounts in usual.items():
                missing = amounts.keys() - resources.get(side, {}).keys()
                if missing:
                    resources[side] = {**amounts, **resources.get(side, {})}
                    names = ", ".join(sorted(missing))
                    notes.append(f"{names} {side[:-1]} for {title} {container['name']}")
    if notes:
        metadata = pod["metadata"]
        text = f"LimitRanger plugin set: {'; '.join(notes)}"
        metadata["annotations"] = {**metadata.get("annotations", {}), _NOTE: text}


def _faults(pod: Object, limit: Object) -> Iterator[str]:
    """Return how a pod breaks one limit."""
    spec = pod["spec"]
    if limit["type"] == "Container":
        for container in (*(spec["containers"] or ()), *spec.get("initContainers", ())):
            resources = container.get("resources", {})
            sides = (parse_resources(resources.get(side)) for side in ("requests", "limits"))
            yield from _range_faults(limit, *sides)
    elif limit["type"] == "Pod":
        requests = pod_requests(spec, exclude_overhead=True)
        limits = pod_limits(spec, exclude_overhead=True)
        yield from _range_faults(limit, requests, limits)


def _range_faults(
    limit: Object, requests: ResourceList, limits: ResourceList | None
) -> Iterator[str]:
    """Compare amounts with a limit. Without `limits`, only requests count."""
    kind = limit["type"]
    for name, least in parse_resources(limit.get("min")).items():
        if fault := _below(least, requests.get(name), (limits or {}).get(name)):
            yield f"minimum {name} usage per {kind} is {least}{fault}"
    for name, greatest in parse_resources(limit.get("max")).items():
        request = requests.get(name)
        most = request if limits is None else limits.get(name)
        if fault := _above(greatest, request, most, "request" if limits is None else "limit"):
            yield f"maximum {name} usage per {kind} is {greatest}{fault}"
    for name, ratio in parse_resources(limit.get("maxLimitRequestRatio")).items():
        if fault := _beyond(ratio, requests.get(name), (limits or {}).get(name)):
            yield f"{name} max limit to request ratio per {kind} is {ratio}, but {fault}"


def _below(least: Quantity, request: Quantity | None, most: Quantity | None) -> str:
    if request is None:
        return ".  No request is specified"
    if request.nano < least.nano:
        return f", but request is {request}"
    return f", but limit is {most}" if most is not None and most.nano < least.nano else ""


def _above(greatest: Quantity, request: Quantity | None, most: Quantity | None, title: str) -> str:
    """Compare with a maximum. `title` says what `most` is."""
    if most is None:
        return f".  No {title} is specified"
    if most.nano > greatest.nano:
        return f", but {title} is {most}"
    is_above = request is not None and request.nano > greatest.nano
    return f", but request is {request}" if is_above else ""


def _beyond(ratio: Quantity, request: Quantity | None, most: Quantity | None) -> str:
    if request is None or not request.nano:
        return "no request is specified or request is 0"
    if most is None or not most.nano:
        return "no limit is specified or limit is 0"
    found = most.nano / request.nano
    return f"provided ratio is {found:f}" if found > ratio.nano / 10**9 else ""
