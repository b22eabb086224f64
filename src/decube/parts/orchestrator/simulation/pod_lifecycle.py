"""What a simulated node does with a pod, as a function of its stored state and the time.

Annotations of the pod decide:

    simulation.decube.io/outcome         succeed, fail, or hang: its containers never start, and it
                                         takes the whole grace period to stop
    simulation.decube.io/start-seconds   time until it runs
    simulation.decube.io/run-seconds     time until its containers end
    simulation.decube.io/stop-seconds    time that it needs to stop

Without them, a pod does what its programs do, if that is known (`programs.py`). Otherwise a pod of
a Job succeeds after a second, and others run until they are deleted.
"""

from __future__ import annotations

import math
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.simulation.pod_status import (
    Phase,
    conditions_of,
    ephemeral_statuses,
    observed,
    status_of,
)
from decube.parts.orchestrator.simulation.programs import MOMENT_S, end_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.simulation.pod_status import Host

_PREFIX: Final = "simulation.decube.io/"
_STOP_S: Final = 1.5
"""Clients that delete a running pod can still read it, as on real nodes."""
_RESTART_S: Final = 10
_RESTART_S_MAX: Final = 300


class Step(NamedTuple):
    """The new state of a pod, None if it stays, and after how many seconds to look again.

    A pod that has stopped has no grace period any more: it can be deleted.
    """

    pod: Object | None = None
    again_s: float | None = None


def next_step(pod: Object, host: Host, now: datetime) -> Step:
    """Return what happens to a pod on a node now."""
    if is_record(pod):
        return Step()
    status = pod.get("status", {})
    if pod["metadata"].get("deletionTimestamp"):
        return _stop(pod, now)
    if status.get("phase") in ("Succeeded", "Failed"):
        return Step()
    if not status.get("containerStatuses"):
        return _start(pod, host, now)
    return _run(pod, host, now)


def _stop(pod: Object, now: datetime) -> Step:
    metadata = pod["metadata"]
    grace_s = metadata.get("deletionGracePeriodSeconds", 0)
    if not grace_s:
        return Step()  # only its finalizers keep it
    ends = datetime.fromisoformat(metadata["deletionTimestamp"])
    usual_s = _STOP_S if pod.get("status", {}).get("phase") == "Running" else 0.0
    stop_s = grace_s if _outcome(pod) == "hang" else min(_seconds(pod, "stop", usual_s), grace_s)
    left_s = (ends - now).total_seconds() - grace_s + stop_s
    if left_s > 0:
        return Step(again_s=left_s)
    return Step({**pod, "metadata": {**metadata, "deletionGracePeriodSeconds": 0}})


def _start(pod: Object, host: Host, now: datetime) -> Step:
    if _outcome(pod) == "hang":
        return Step({**pod, "status": status_of(pod, host, Phase("Pending"), now)})
    scheduled = _condition_time(pod, "PodScheduled") or now
    left_s = _seconds(pod, "start", 0.0) - (now - scheduled).total_seconds()
    if left_s > 0:
        return Step(again_s=left_s)
    started = {**pod, "status": status_of(pod, host, Phase("Running"), now)}
    return Step(started, _run(started, host, now).again_s)


def _run(pod: Object, host: Host, now: datetime) -> Step:
    """Let containers run until they end."""
    status, run_s = pod["status"], _run_s(pod)
    (first, *_) = status["containerStatuses"]
    running, restarts = first["state"].get("running"), first.get("restartCount", 0)
    if running is None:
        return _start_again(pod, host, now)
    time = rfc3339(now)
    conditions = conditions_of(pod, Phase("Running"), status["conditions"], time)
    seen = {**status, "conditions": conditions, **observed(pod), **ephemeral_statuses(pod, time)}
    if seen != status:
        return Step({**pod, "status": seen}, run_s and 0.0)
    if run_s is None:
        return Step()
    started = datetime.fromisoformat(running["startedAt"])
    left_s = run_s - (now - started).total_seconds()
    if left_s > 0:
        return Step(again_s=left_s)
    phase = _end(pod, restarts, rfc3339(started))
    ended = {**pod, "status": status_of(pod, host, phase, now)}
    return Step(ended, _backoff_s(restarts) if phase.name == "Running" else None)


def _start_again(pod: Object, host: Host, now: datetime) -> Step:
    """Start containers that have ended, each time later."""
    (first, *_) = pod["status"]["containerStatuses"]
    ended, restarts = first.get("lastState", {}).get("terminated"), first.get("restartCount", 0)
    if ended is None:
        return Step()
    since_s = (now - datetime.fromisoformat(ended["finishedAt"])).total_seconds()
    if since_s < _backoff_s(restarts):
        return Step(again_s=_backoff_s(restarts) - since_s)
    status = status_of(pod, host, Phase("Running", restarts + 1), now)
    return Step({**pod, "status": status}, _run_s(pod))


def _end(pod: Object, restarts: int, started: str) -> Phase:
    """Return what follows when the containers have ended."""
    exit_code = _exit_code(pod)
    policy = pod["spec"].get("restartPolicy", "Always")
    if policy == "Always" or (policy == "OnFailure" and exit_code):
        return Phase("Running", restarts, exit_code, started)
    return Phase("Failed" if exit_code else "Succeeded", restarts, exit_code, started)


def _backoff_s(restarts: int) -> float:
    return float(min(_RESTART_S * 2 ** min(restarts, 5), _RESTART_S_MAX))


def _outcome(pod: Object) -> str:
    found: str = pod["metadata"].get("annotations", {}).get(f"{_PREFIX}outcome", "succeed")
    return found


def _seconds(pod: Object, name: str, usual: float) -> float:
    """Return a time in an annotation; the usual one if it is not a number."""
    text = pod["metadata"].get("annotations", {}).get(f"{_PREFIX}{name}-seconds", "")
    return float(text) if text.replace(".", "", 1).isdecimal() else usual


def _run_s(pod: Object) -> float | None:
    """Return after what time the containers end; None if they run until the pod is deleted."""
    annotations, metadata = pod["metadata"].get("annotations", {}), pod["metadata"]
    if f"{_PREFIX}outcome" in annotations or f"{_PREFIX}run-seconds" in annotations:
        return _seconds(pod, "run", MOMENT_S)
    if end := end_of(pod):
        return None if end.after_s == math.inf else end.after_s
    is_of_job = any(one["kind"] == "Job" for one in metadata.get("ownerReferences", ()))
    return MOMENT_S if is_of_job else None


def _exit_code(pod: Object) -> int:
    if f"{_PREFIX}outcome" in pod["metadata"].get("annotations", {}):
        return int(_outcome(pod) == "fail")
    end = end_of(pod)
    return end.exit_code if end else 0


def _condition_time(pod: Object, kind: str) -> datetime | None:
    for condition in pod.get("status", {}).get("conditions") or ():
        if condition["type"] == kind:
            return datetime.fromisoformat(condition["lastTransitionTime"])
    return None
