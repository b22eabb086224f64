"""Derives an application's status and problems from its revisions and objects. It is pure.

A failing pod or Job is already a problem of its workload. So an application has only those that no
workload shows, and none while it is being deployed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.applications.addresses import urls_of
from decube.applications.names import SERVICE_LABEL, TEMPLATE_ANNOTATION, reference_of
from decube.applications.revisions import last_deployed
from decube.applications.status.services import is_held, judge_service, pod_spec_of
from decube.applications.status.types import (
    ApplicationState,
    ApplicationStatus,
    RevisionStatus,
    ServiceStatus,
)
from decube.kube.metadata import annotations_of
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from decube.applications.revisions import Revision
    from decube.applications.status.services import ObservedApplication, ServiceState
    from decube.client.kubernetes.resource import Object

_LONG_RUNNING_KINDS: Final = ("Deployment", "DaemonSet")
SERVICE_KINDS: Final = (*_LONG_RUNNING_KINDS, "Job", "CronJob")


class Evaluation(NamedTuple):
    """The status of an application, and the problem that it implies."""

    status: ApplicationStatus
    problem: Problem | None


def evaluate(history: Sequence[Revision], observed: ObservedApplication) -> Evaluation:
    """Evaluate an application that has revisions, the oldest first."""
    last, stored = history[-1], observed.objects
    running = _find_running(history, stored) or last_deployed(history) or last
    unfinished = last.objects if last.state in ("deploying", "interrupted") else []
    workloads = _find_workloads(running.objects, unfinished, stored)
    states = {reference: judge_service(reference, observed) for reference in workloads}
    is_ready = running.state == "deployed" and all(state.is_ready for state in states.values())
    state: ApplicationState = "ready" if is_ready else "not ready"
    if last.state == "deploying" or last.state == "interrupted":  # noqa: PLR1714 - for mypy
        state = last.state
    status = ApplicationStatus(
        name=last.application,
        namespace=last.namespace,
        state=state,
        revision=running.number,
        urls=urls_of(stored.values()),
        services=[_describe_service(workloads[key], states[key]) for key in workloads],
        warnings=list(_find_warnings(last.namespace, stored)),
        revisions=[_describe_revision(revision) for revision in history],
    )
    has_worked = running.state == "deployed"
    return Evaluation(status, _find_problem(status, states) if has_worked else None)


def evaluate_damaged(namespace: str, name: str, message: str, step: str) -> Evaluation:
    """Evaluate an application with a revision that cannot be read."""
    warnings = [f"{message}; {step}"]
    status = ApplicationStatus(name=name, namespace=namespace, state="unknown", warnings=warnings)
    message = f"has a damaged revision: {message}"
    return Evaluation(status, _new_problem(status, "warning", "RevisionDamaged", message, step))


def _find_running(history: Sequence[Revision], stored: Mapping[str, Object]) -> Revision | None:
    """Return the last revision with the stored templates. After a restore, later ones remain."""
    templates = _templates_of(stored.values())
    for revision in reversed(history):
        if revision.state == "deployed" and _templates_of(revision.objects) == templates:
            return revision
    return None


def _templates_of(objects: Iterable[Object]) -> dict[str, str | None]:
    return {
        reference_of(obj): annotations_of(obj).get(TEMPLATE_ANNOTATION)
        for obj in objects
        if obj["kind"] in _LONG_RUNNING_KINDS
    }


def _find_workloads(
    running: Sequence[Object], unfinished: Sequence[Object], stored: Mapping[str, Object]
) -> dict[str, Object]:
    """Return the workloads that exist or should. The Jobs of tasks are in no revision."""
    declared = {reference_of(obj): obj for obj in running}
    jobs = (declared.keys() | set(map(reference_of, unfinished))) & stored.keys()
    return {
        reference: obj
        for reference, obj in (declared | dict(stored)).items()
        if obj["kind"] in SERVICE_KINDS
        if obj["kind"] != "Job" or reference in jobs  # A rollback does not run a Job again.
    }


def _describe_service(workload: Object, state: ServiceState) -> ServiceStatus:
    metadata = workload["metadata"]
    return ServiceStatus(
        name=str(metadata["labels"].get(SERVICE_LABEL, metadata["name"])),
        workload=reference_of(workload),
        image=str(pod_spec_of(workload)["containers"][0]["image"]),
        is_ready=state.is_ready,
        detail=state.detail,
    )


def _describe_revision(revision: Revision) -> RevisionStatus:
    return RevisionStatus(
        number=revision.number,
        state=revision.state,
        time=revision.updated.isoformat(timespec="seconds"),
        note=revision.note,
        author=revision.user,
        commit=revision.commit,
        files=revision.files,
        files_secret=revision.files_secret,
    )


def _find_warnings(namespace: str, stored: Mapping[str, Object]) -> Iterator[str]:
    if any(is_held(obj) for obj in stored.values() if obj["kind"] in SERVICE_KINDS):
        yield f"it is a copy, and waits for `decube backups start -n {namespace}`"
    for obj in stored.values():
        if obj["kind"] == "PersistentVolumeClaim" and obj["metadata"].get("deletionTimestamp"):
            name = obj["metadata"]["name"]
            yield (
                f"the claim {name} is marked for deletion, and goes with its pods: to keep it, "
                f"stop them and run `decube volumes undelete {name} -n {namespace}`"
            )


def _find_problem(status: ApplicationStatus, states: Mapping[str, ServiceState]) -> Problem | None:
    if status.state == "interrupted":
        step = f"deploy again, or run `decube apps rollback {status.name} -n {status.namespace}`"
        message = "may run parts of two revisions: its last deployment was interrupted"
        return _new_problem(status, "warning", "DeploymentInterrupted", message, step)
    for service in status.services if status.state == "not ready" else ():
        if reason := states[service.workload].reason:
            message = f"is not ready: {service.workload}: {service.detail}"
            return _new_problem(status, "error", reason, message, "run `decube deploy` again")
    return None


def _new_problem(
    status: ApplicationStatus,
    severity: Literal["error", "warning"],
    reason: str,
    message: str,
    step: str,
) -> Problem:
    return Problem(
        kind="Application",
        resource="applications",
        namespace=status.namespace,
        name=status.name,
        severity=severity,
        reason=reason,
        message=message,
        next_step=step,
    )
