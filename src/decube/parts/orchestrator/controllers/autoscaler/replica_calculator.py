"""How many pods are needed for what they use now, as a function of pods and measurements.

Pods that start, or have no measurement, must not cause a wrong decision: they count as idle if
pods would be added, and as busy if pods would be removed.
"""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.conditions import find_condition
from decube.parts.orchestrator.model.resource_lists import parse_resources

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.parts.orchestrator.model.metadata import Object

_START: Final = timedelta(minutes=5)
"""The time in which a pod can use much processor time only because it starts."""
_FIRST_READY: Final = timedelta(seconds=30)


class Unknown(Exception):
    """There is no way to decide. The text is for people."""


class Sample(NamedTuple):
    """What a pod used in the time before a moment, in thousandths."""

    milli: int
    time: datetime
    window_s: float


class Target(NamedTuple):
    """The wanted average of each pod: thousandths, or a percentage of its requests."""

    resource: str
    amount: int
    is_utilization: bool
    container: str = ""
    tolerance_down: float = 0.1
    tolerance_up: float = 0.1

    def is_met(self, ratio: float) -> bool:
        """Return whether the load is so close to the target that nothing changes."""
        return 1 - self.tolerance_down <= ratio <= 1 + self.tolerance_up


class Demand(NamedTuple):
    """How many pods are needed, and the present average."""

    replicas: int
    average_milli: int
    utilization: int | None


def demand_of(
    pods: list[Object], samples: Mapping[str, Sample], target: Target, replicas: int, now: datetime
) -> Demand:
    """Return how many pods are needed. `samples` are by name. Raises `Unknown`."""
    if not samples:
        text = "no metrics returned from resource metrics API"
        raise Unknown(f"unable to get metrics for resource {target.resource}: {text}")
    if not pods:
        raise Unknown("no pods returned by selector while calculating replica count")
    groups = _Groups(pods, samples, target.resource, now)
    used = {name: samples[name].milli for name in groups.ready}
    if not used:
        raise Unknown("did not receive metrics for targeted pods (pods might be unready)")
    requests = _requests_of(pods, target) if target.is_utilization else {}
    ratio, average, utilization = _load(used, requests, target)

    def demand(number: int) -> Demand:
        return Demand(number, average, utilization)

    is_up = ratio > 1
    if not groups.missing and not (groups.starting and is_up):
        return demand(replicas if target.is_met(ratio) else math.ceil(ratio * len(groups.ready)))
    for name in groups.missing:
        busy = requests[name] * max(100, target.amount) // 100 if requests else target.amount
        if ratio != 1:
            used[name] = 0 if is_up else busy
    if is_up:
        used |= dict.fromkeys(groups.starting, 0)
    corrected, _, _ = _load(used, requests, target)
    number = math.ceil(corrected * len(used))
    has_turned = (ratio < 1 < corrected) or (corrected < 1 < ratio)
    is_opposite = (corrected < 1 and number > replicas) or (corrected > 1 and number < replicas)
    if target.is_met(corrected) or has_turned or is_opposite:
        return demand(replicas)
    return demand(number)


def _load(
    used: Mapping[str, int], requests: Mapping[str, int], target: Target
) -> tuple[float, int, int | None]:
    """Return the load compared with the target, the average, and the percentage of requests."""
    total = sum(used.values())
    average = total // len(used)
    if not target.is_utilization:
        return average / target.amount, average, None
    requested = sum(requests[name] for name in used)
    if not requested:
        raise Unknown("no metrics returned matched known pods")
    utilization = total * 100 // requested
    return utilization / target.amount, average, utilization


class _Groups:
    """The names of pods whose measurements count, that start, and that have no measurement."""

    def __init__(
        self, pods: Iterable[Object], samples: Mapping[str, Sample], resource: str, now: datetime
    ) -> None:
        self.ready: list[str] = []
        self.starting: list[str] = []
        self.missing: list[str] = []
        for pod in pods:
            name, phase = pod["metadata"]["name"], pod.get("status", {}).get("phase")
            if pod["metadata"].get("deletionTimestamp") or phase == "Failed":
                continue
            if phase == "Pending":
                self.starting.append(name)
            elif name not in samples:
                self.missing.append(name)
            elif resource == "cpu" and _is_starting(pod, samples[name], now):
                self.starting.append(name)
            else:
                self.ready.append(name)


def _is_starting(pod: Object, sample: Sample, now: datetime) -> bool:
    """Return whether what a pod uses can be the work of its start."""
    status = pod.get("status", {})
    ready = find_condition(status.get("conditions"), "Ready")
    if not ready or not status.get("startTime"):
        return True
    started = datetime.fromisoformat(status["startTime"])
    changed = datetime.fromisoformat(ready["lastTransitionTime"])
    is_unready = ready["status"] == "False"
    if started + _START > now:
        return is_unready or sample.time < changed + timedelta(seconds=sample.window_s)
    return is_unready and started + _FIRST_READY > changed


def _requests_of(pods: Iterable[Object], target: Target) -> dict[str, int]:
    """Return what each pod requests, in thousandths. Raises `Unknown`."""
    return {pod["metadata"]["name"]: _request_of(pod, target) for pod in pods}


def _request_of(pod: Object, target: Target) -> int:
    name, spec, resource = pod["metadata"]["name"], pod["spec"], target.resource
    own = parse_resources(spec.get("resources", {}).get("requests"))
    if own and not target.container:
        if resource not in own:
            raise Unknown(f"missing pod-level request for {resource} in Pod {name}")
        return own[resource].milli
    sidecars = [one for one in spec.get("initContainers", ()) if one.get("restartPolicy")]
    containers = [
        one for one in (*spec["containers"], *sidecars) if target.container in ("", one["name"])
    ]
    if not containers:
        raise Unknown(f"container {target.container} not found in Pod {name}")
    total = 0
    for container in containers:
        requests = parse_resources(container.get("resources", {}).get("requests"))
        if resource not in requests:
            text = f"missing request for {resource} in container {container['name']} of Pod {name}"
            raise Unknown(text)
        total += requests[resource].milli
    return total
