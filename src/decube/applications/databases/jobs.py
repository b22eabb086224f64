"""Follows a Job of `database.sh`. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.applications.databases.observed import DatabasePlan, Step, delete, report
from decube.applications.workload_state import PULL_FAILURES, has_ended
from decube.kube.conditions import is_condition_true
from decube.kube.databases.instances import is_instance
from decube.kube.databases.replicated import DatabaseStatus
from decube.kube.metadata import labels_of, name_of

if TYPE_CHECKING:
    from decube.applications.databases.observed import ObservedDatabase
    from decube.client.kubernetes.resource import Object
    from decube.kube.databases.replicated import State

_JOB_LABEL: Final = "batch.kubernetes.io/job-name"
_SQL_ERROR: Final = re.compile(r" ERROR:  ")
_MESSAGE_LINES: Final = 4
_MESSAGE_LENGTH_MAX: Final = 600


def own_jobs(observed: ObservedDatabase) -> list[Object]:
    """Return the Jobs that are not the operator's."""
    return [job for job in observed.jobs if not is_instance(job)]


def plan_job(
    observed: ObservedDatabase, job: Object, state: State, detail: str
) -> DatabasePlan | None:
    """Return what brings a Job to its success, or None after that. Never do two run at once.

    One that has failed expires, and so runs again.
    """
    name = name_of(job)
    stored = next((other for other in observed.jobs if name_of(other) == name), None)
    if stored is None:
        if others := own_jobs(observed):
            return report(state, detail, *delete(others))
        pods = (pod for pod in observed.pods if not is_instance(pod) and not has_ended(pod))
        if busy := next(pods, None):
            return report("Starting", f"waiting until the pod {name_of(busy)} has stopped")
        return report(state, detail, Step("create", job))
    conditions = stored.get("status", {}).get("conditions")
    if is_condition_true(conditions, "Complete"):
        return None
    pod = next((pod for pod in observed.pods if labels_of(pod).get(_JOB_LABEL) == name), None)
    fault = _fault_of(pod) if pod else ""
    if fault or is_condition_true(conditions, "Failed"):
        failure = f"{detail} has failed: {fault or 'its pod was stopped'}"
        step = "correct the cause, and deploy again"
        return report("Failed", failure, next_step=step)
    is_pending = pod is None or pod["status"].get("phase") == "Pending"
    # Only a copy that runs may take longer than a deployment's limit.
    state = "Starting" if is_pending else state
    return DatabasePlan(DatabaseStatus(state=state, detail=detail, pod=name_of(pod) if pod else ""))


def _fault_of(pod: Object) -> str:
    for container in pod["status"].get("containerStatuses", ()):
        state = container["state"]
        if state.get("waiting", {}).get("reason") in PULL_FAILURES:
            return "its image cannot be pulled"
        if (ended := state.get("terminated")) and ended["exitCode"]:
            lines = ended.get("message", "").strip().splitlines()
            # The statement that follows an error can have a password.
            errors = list(filter(_SQL_ERROR.search, lines))
            text = " ".join(errors[-1:] or lines[-_MESSAGE_LINES:])
            return text[-_MESSAGE_LENGTH_MAX:] or f"it exits with code {ended['exitCode']}"
    return ""
