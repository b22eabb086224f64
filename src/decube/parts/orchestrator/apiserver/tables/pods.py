"""The status of a pod in one word, as kubectl shows it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec

from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME, NONE, Column, at, since

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_ENDED: Final = ("Succeeded", "Failed")


def _is_sidecar(container: dict[str, Any]) -> bool:
    return container.get("restartPolicy") == "Always"


def _statuses(pod: Object, field: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = pod.get("status", {}).get(field) or []
    return found


def _sidecars(pod: Object) -> set[str]:
    containers = pod["spec"].get("initContainers") or ()
    return {one["name"] for one in containers if _is_sidecar(one)}


def _condition(pod: Object, kind: str) -> dict[str, Any]:
    conditions = pod.get("status", {}).get("conditions") or ()
    return next((one for one in conditions if one["type"] == kind), {})


def ready(pod: Object, _: datetime) -> str:
    """Return how many containers are ready, and how many there are."""
    sidecars = _sidecars(pod)
    containers = _statuses(pod, "containerStatuses")
    number = sum(bool(one.get("ready") and one["state"].get("running")) for one in containers)
    number += sum(
        bool(one.get("ready") and one.get("started"))
        for one in _statuses(pod, "initContainerStatuses")
        if one["name"] in sidecars
    )
    return f"{number}/{len(pod['spec'].get('containers') or ()) + len(sidecars)}"


def _ended(state: dict[str, Any]) -> str:
    """Return why a container ended."""
    if state.get("reason"):
        return str(state["reason"])
    if state.get("signal"):
        return f"Signal:{state['signal']}"
    return f"ExitCode:{state.get('exitCode', 0)}"


def _initializing(pod: Object) -> str:
    """Return what the pod waits for before its containers start, "" if they may."""
    sidecars = _sidecars(pod)
    for place, one in enumerate(_statuses(pod, "initContainerStatuses")):
        ended, waiting = one["state"].get("terminated"), one["state"].get("waiting", {})
        if ended is not None and not ended.get("exitCode"):
            continue
        if one["name"] in sidecars and one.get("started"):
            continue
        if ended is not None:
            return f"Init:{_ended(ended)}"
        if waiting.get("reason") not in (None, "", "PodInitializing"):
            return f"Init:{waiting['reason']}"
        return f"Init:{place}/{len(pod['spec']['initContainers'])}"
    return ""


def _from_containers(pod: Object, reason: str) -> str:
    """Return the reason of the first container that has one."""
    has_running, error = False, ""
    for one in reversed(_statuses(pod, "containerStatuses")):
        state = one["state"]
        if state.get("waiting", {}).get("reason"):
            reason = state["waiting"]["reason"]
        elif (ended := state.get("terminated")) is not None:
            reason = _ended(ended)
            error = reason if ended.get("exitCode") else error
        elif one.get("ready") and state.get("running") is not None:
            has_running = True
    if reason != "Completed":
        return reason
    if has_running and _condition(pod, "Ready").get("status") == "True":
        return "Running"
    return error or ("NotReady" if has_running else reason)


def status(pod: Object, _: datetime) -> str:
    """Return the state in one word."""
    found = pod.get("status", {})
    phase = found.get("phase", "")
    reason = found.get("reason") or phase
    if pod["metadata"].get("deletionTimestamp"):
        if found.get("reason") == "NodeLost":
            return "Unknown"
        if phase not in _ENDED:
            return "Terminating"
    if _condition(pod, "PodScheduled").get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    is_initialized = _condition(pod, "Initialized").get("status") == "True"
    initializing = _initializing(pod)
    if initializing and not is_initialized:
        return initializing
    return _from_containers(pod, reason)


def restarts(pod: Object, now: datetime) -> str:
    """Return how often containers started again, and when the last time was."""
    sidecars = _sidecars(pod)
    found = _statuses(pod, "initContainerStatuses")
    if not _initializing(pod):
        found = [one for one in found if one["name"] in sidecars]
        found += _statuses(pod, "containerStatuses")
    number = sum(one.get("restartCount", 0) for one in found)
    ends = [one.get("lastState", {}).get("terminated", {}).get("finishedAt") for one in found]
    last = max((end for end in ends if end), default="")
    return f"{number} ({since(last, now)} ago)" if number and last else str(number)


def _gates(pod: Object, _: datetime) -> str:
    gates = pod["spec"].get("readinessGates") or ()
    if not gates:
        return NONE
    number = sum(_condition(pod, one["conditionType"]).get("status") == "True" for one in gates)
    return f"{number}/{len(gates)}"


PODS: Final = (
    NAME,
    Column("Ready", ready),
    Column("Status", status),
    Column("Restarts", restarts),
    AGE,
    Column("IP", at("status.podIP", NONE), is_wide=True),
    Column("Node", at("spec.nodeName", NONE), is_wide=True),
    Column("Nominated Node", at("status.nominatedNodeName", NONE), is_wide=True),
    Column("Readiness Gates", _gates, is_wide=True),
)


class _Metadata(TypedDict, total=False):
    """All metadata except managed fields."""

    name: Any
    generateName: Any
    namespace: Any
    uid: Any
    generation: Any
    creationTimestamp: Any
    deletionTimestamp: Any
    deletionGracePeriodSeconds: Any
    labels: Any
    annotations: Any
    ownerReferences: Any
    finalizers: Any


class _Spec(TypedDict, total=False):
    containers: Any
    initContainers: Any
    nodeName: Any
    readinessGates: Any


class _Shown(TypedDict, total=False):
    metadata: _Metadata
    spec: _Spec
    status: Any


SHOWN_OF_PODS: Final = msgspec.json.Decoder(_Shown)
"""Reads only what a table has, in a third of the time."""
