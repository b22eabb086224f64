"""The events of controllers: which pods they created or deleted, and what was refused."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import Change, Create, Remove
from decube.parts.orchestrator.events import EventRecord, InvolvedObject
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import key_of, name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.controllers.runtime.plan import Outcome, PlanNote, Step
    from decube.parts.orchestrator.model.errors import StatusError
    from decube.parts.orchestrator.model.metadata import Object

_AT_ONCE: Final = 25
"""The events that one plan can have. Thousands of equal ones would help nobody."""


def note_about(item: Object, said: PlanNote) -> EventRecord:
    """Return the event for what a plan says about its object."""
    about = InvolvedObject(item["apiVersion"], item["kind"], *key_of(item), uid_of(item))
    return EventRecord(
        about, said.reason, said.message, type="Warning" if said.is_warning else "Normal"
    )


def notes_of(owner: Object, outcome: Outcome) -> Iterator[EventRecord]:
    """Yield the events about an object after its plan."""
    about = InvolvedObject(owner["apiVersion"], owner["kind"], *key_of(owner), uid_of(owner))
    # One event for each reason: the other rejections of a plan usually have the same cause.
    failures = dict(_failure(owner, *rejection) for rejection in reversed(outcome.rejected))
    for reason, text in failures.items():
        yield EventRecord(about, reason, text, type="Warning")
    if owner["kind"] == "Node":
        yield from _evictions(outcome)
    if not about.namespace:
        return
    for step, name in outcome.done[:_AT_ONCE]:
        reason, text = _text(owner, step, name)
        if text:
            yield EventRecord(about, reason, text)


def _failure(owner: Object, step: Step, error: StatusError) -> tuple[str, str]:
    """Return the reason and the text of the event about a rejected step, as Kubernetes has them."""
    if isinstance(step, Change):
        return "FailedUpdate", f"Error updating {step.kind.singular} {step.name}: {error.message}"
    reason = "FailedCreate" if isinstance(step, Create) else "FailedDelete"
    if owner["kind"] == "StatefulSet":
        verb, name = (
            ("create", name_of(step.item)) if isinstance(step, Create) else ("delete", step.name)
        )
        noun = "Claim" if step.kind.kind == "PersistentVolumeClaim" else step.kind.kind
        action = f"{verb} {noun} {name} in StatefulSet {name_of(owner)}"
        return reason, f"{action} failed error: {error.message}"
    action = "creating" if isinstance(step, Create) else "deleting"
    noun = " job" if owner["kind"] == "CronJob" else ""
    return reason, f"Error {action}{noun}: {error.message}"


def _evictions(outcome: Outcome) -> Iterator[EventRecord]:
    """Yield the events about the pods that had to leave a node."""
    for step, name in outcome.done:
        if isinstance(step, Remove) and step.kind is PODS:
            about = InvolvedObject("v1", "Pod", step.namespace, name, step.uid)
            text = f"Marking for deletion Pod {step.namespace}/{name}"
            yield EventRecord(about, "TaintManagerEviction", text)


def _text(owner: Object, step: Step, name: str) -> tuple[str, str]:
    """Return the reason and the text of an event, "" if there is nothing to say."""
    if isinstance(step, Change):
        return "ScalingReplicaSet", step.note
    if owner["kind"] == "Deployment":
        size = step.item["spec"]["replicas"] if isinstance(step, Create) else 0
        text = f"Scaled up replica set {name} from 0 to {size}" if size else ""
        return "ScalingReplicaSet", text
    reason = "SuccessfulDelete" if isinstance(step, Remove) else "SuccessfulCreate"
    if step.kind is PODS and owner["kind"] == "StatefulSet":
        action = "delete" if isinstance(step, Remove) else "create"
        return reason, f"{action} Pod {name} in StatefulSet {name_of(owner)} successful"
    action = "Deleted" if isinstance(step, Remove) else "Created"
    if step.kind is PODS:
        return reason, f"{action} pod: {name}"
    return reason, f"{action} job {name}" if owner["kind"] == "CronJob" else ""
