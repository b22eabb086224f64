"""The status of a pod, as a function of the pod and what the runtime has of it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.agent.runtime.plan import ENDED, has_ended
from decube.parts.orchestrator.agent.runtime.state import pause_s
from decube.parts.orchestrator.model.conditions import with_condition
from decube.parts.orchestrator.model.pods import is_sidecar

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.containers.types import ContainerInstance
    from decube.parts.orchestrator.agent.runtime.state import Runs
    from decube.parts.orchestrator.model.metadata import Object

_NANO: Final = 10**9
_LOST: Final = 137
"""The exit code of a container whose end nobody saw."""
Reason = tuple[str, str]
"""A short name and a text."""


class Seen(NamedTuple):
    """What an agent knows about a pod besides its runs.

    `waits` says why containers do not start, by name. `ready` has the ids of runs whose probes say
    so, and `started` those that have started completely. `runtime` begins the ids of containers.
    With `is_last` the pod was deleted and has stopped, so that its phase is final.
    """

    host: str
    addresses: list[str]
    waits: Mapping[str, Reason]
    started: frozenset[str]
    ready: frozenset[str]
    runtime: str = "containerd"
    is_last: bool = False


def status_of(pod: Object, runs: Runs, seen: Seen, now: datetime) -> dict[str, Any]:
    """Return the new status of a pod."""
    spec, before = pod["spec"], pod.get("status", {})
    inits = [_init(one, runs, seen) for one in spec.get("initContainers", ())]
    usual = "PodInitializing" if inits else "ContainerCreating"
    mains = [_container(one, runs, seen, usual) for one in spec["containers"]]
    are_begun = any(runs.latest(one["name"]) for one in spec["containers"]) or all(
        status["started"] if is_sidecar(one) else status["ready"]
        for one, status in zip(spec.get("initContainers", ()), inits, strict=True)
    )
    status = {name: before[name] for name in _KEPT if name in before}
    status |= {
        "phase": _phase(pod, runs, mains, is_last=seen.is_last),
        "hostIP": seen.host,
        "hostIPs": [{"ip": seen.host}],
        "containerStatuses": mains,
        "observedGeneration": pod["metadata"].get("generation", 0),
    }
    if ephemeral := [_ephemeral(one, runs, seen) for one in spec.get("ephemeralContainers", ())]:
        status["ephemeralContainerStatuses"] = ephemeral
    status.setdefault("startTime", rfc3339(now))
    if inits:
        status["initContainerStatuses"] = inits
    if addresses := [seen.host] if spec.get("hostNetwork") else seen.addresses:
        status |= {"podIP": addresses[0], "podIPs": [{"ip": one} for one in addresses]}
    elif "podIP" in before:
        status |= {name: before[name] for name in ("podIP", "podIPs")}
    status["conditions"] = _conditions(pod, status, rfc3339(now), are_begun=are_begun)
    return status


_KEPT: Final = (
    "startTime",
    "qosClass",
    "conditions",
    "nominatedNodeName",
    "resize",
    "reason",
    "message",
)
"""What others have written into the status."""


def _phase(pod: Object, runs: Runs, mains: list[dict[str, Any]], *, is_last: bool) -> str:
    before: str = pod.get("status", {}).get("phase", "")
    if before in ENDED:
        return before
    if is_last or has_ended(pod, runs):
        names = [one["name"] for one in pod["spec"]["containers"]]
        names += [
            one["name"] for one in pod["spec"].get("initContainers", ()) if not is_sidecar(one)
        ]
        found = [runs.latest(name) for name in names]
        is_failed = any(run is None or run.exit_code for run in found)
        return "Failed" if is_failed else "Succeeded"
    has_run = all(
        "running" in one["state"] or "terminated" in one["state"] or one["lastState"]
        for one in mains
    )
    return "Running" if has_run else "Pending"


def _container(container: Object, runs: Runs, seen: Seen, usual: str) -> dict[str, Any]:
    """Return the status of one container. `usual` is why it waits if nothing is wrong."""
    name = container["name"]
    run = runs.latest(name)
    last = None if run is None else runs.before(run)
    status: dict[str, Any] = {
        "name": name,
        "image": container.get("image", ""),
        "imageID": "" if run is None else run.image_id,
        "restartCount": 0 if run is None else run.attempt,
        "ready": run is not None and run.id in seen.ready,
        "started": run is not None and run.id in seen.started,
        "state": {"waiting": {"reason": usual}},
        "lastState": {},
    }
    if run is None:
        if wait := seen.waits.get(name):
            status["state"] = _waiting(wait)
        return status
    status["containerID"] = f"{seen.runtime}://{run.id}"
    if last is not None:
        status["lastState"] = {"terminated": _terminated(last, seen.runtime)}
    if run.state == "running":
        status["state"] = {"running": {"startedAt": _time(run.started_ns)}}
    elif run.state == "exited":
        status["state"] = {"terminated": _terminated(run, seen.runtime)}
        if wait := seen.waits.get(name):
            status["lastState"], status["state"] = status["state"], _waiting(wait)
    elif wait := seen.waits.get(name):
        status["state"] = _waiting(wait)
    return status


def _init(container: Object, runs: Runs, seen: Seen) -> dict[str, Any]:
    """Return the status of an init container. Unless it is a sidecar, it is ready when done."""
    status = _container(container, runs, seen, "PodInitializing")
    if not is_sidecar(container):
        status["ready"] = status["state"].get("terminated", {}).get("exitCode") == 0
    return status


def _ephemeral(container: Object, runs: Runs, seen: Seen) -> dict[str, Any]:
    """Return the status of a container that was added to a running pod. It has no probes."""
    status = _container(container, runs, seen, "ContainerCreating")
    del status["started"]
    return {**status, "ready": False}


def crash_loop(run: ContainerInstance, pod: Object) -> Reason:
    """Return why a container that ended does not start again yet."""
    metadata = pod["metadata"]
    place = f"{metadata['name']}_{metadata['namespace']}({metadata['uid']})"
    wait = f"back-off {_duration(pause_s(run))} restarting failed container={run.name} pod={place}"
    return "CrashLoopBackOff", wait


def _duration(seconds: int) -> str:
    """Return a time as Go writes it, such as 1m20s."""
    minutes, rest = divmod(seconds, 60)
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"


def _waiting(reason: Reason) -> dict[str, Any]:
    name, text = reason
    return {"waiting": {"reason": name, **({"message": text} if text else {})}}


def _terminated(run: ContainerInstance, runtime: str) -> dict[str, Any]:
    if run.state != "exited":
        text = "The container could not be located when the pod was terminated"
        return {"exitCode": _LOST, "reason": "ContainerStatusUnknown", "message": text}
    reason = run.reason or ("Error" if run.exit_code else "Completed")
    return {
        "exitCode": run.exit_code,
        "reason": reason,
        **({"message": run.message} if run.message else {}),
        "startedAt": _time(run.started_ns),
        "finishedAt": _time(run.finished_ns),
        "containerID": f"{runtime}://{run.id}",
    }


def _time(nanoseconds: int) -> str:
    return rfc3339(datetime.fromtimestamp(nanoseconds // _NANO, UTC))


def _conditions(
    pod: Object, status: dict[str, Any], now: str, *, are_begun: bool
) -> list[dict[str, Any]]:
    """Return the conditions with those of the agent."""
    spec, phase = pod["spec"], status["phase"]
    found = status.get("conditions") or []
    has_ended = phase in ENDED
    sidecar_names = {one["name"] for one in spec.get("initContainers", ()) if is_sidecar(one)}
    watched = [
        *status["containerStatuses"],
        *(one for one in status.get("initContainerStatuses", ()) if one["name"] in sidecar_names),
    ]
    unready = [one["name"] for one in watched if not one["ready"]]
    gates = [one["conditionType"] for one in spec.get("readinessGates", ())]
    met = {one["type"] for one in found if one["status"] == "True"}
    faults: dict[str, str] = {}
    if has_ended:
        faults = {"reason": "PodCompleted" if phase == "Succeeded" else "PodFailed"}
    elif unready:
        text = f"containers with unready status: [{' '.join(unready)}]"
        faults = {"reason": "ContainersNotReady", "message": text}
    missing = [gate for gate in gates if gate not in met]
    gated = faults
    if missing and not faults:
        text = f'corresponding condition of pod readiness gate "{missing[0]}" does not exist.'
        gated = {"reason": "ReadinessGatesNotReady", "message": text}
    has_network = bool(status.get("podIP")) and not has_ended
    for kind, is_true, why in (
        ("PodReadyToStartContainers", has_network, {}),
        ("Initialized", are_begun, {"reason": "ContainersNotInitialized"}),
        ("Ready", not gated, gated),
        ("ContainersReady", not faults, faults),
    ):
        state = {"type": kind, "status": "True" if is_true else "False"}
        new = {**state, "lastTransitionTime": now, **({} if is_true else why)}
        found = with_condition(found, new)
    return found
