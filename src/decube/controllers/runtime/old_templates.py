"""Passes the mark of a workload with an outdated template on to what it creates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.controllers.runtime.plan import CreateStep, warning_event
from decube.kube.kinds import JOBS, PERSISTENT_VOLUME_CLAIMS, PODS, REPLICA_SETS
from decube.kube.metadata import annotations_of, with_annotations, with_metadata
from decube.registry.upgrade_marks import OLD_TEMPLATE, PROBLEM_REASONS

if TYPE_CHECKING:
    from decube.controllers.runtime.plan import ReconcilePlan
    from decube.kube.metadata import AnyObject

_CREATED_FROM_TEMPLATES: Final = (PODS, JOBS, REPLICA_SETS, PERSISTENT_VOLUME_CLAIMS)


def pass_on_old_template_mark(owner: AnyObject, plan: ReconcilePlan) -> None:
    """Let the objects that a plan creates have the mark, with a warning, only if their owner has.

    Otherwise a user could write it into the annotations of a template.
    """
    explanation = annotations_of(owner).get(OLD_TEMPLATE)
    for index, step in enumerate(plan.steps):
        if not isinstance(step, CreateStep) or step.kind not in _CREATED_FROM_TEMPLATES:
            continue
        if explanation is not None:
            marked = with_annotations(step.obj, {OLD_TEMPLATE: explanation})
            plan.steps[index] = replace(step, obj=marked)
            warning = warning_event(PROBLEM_REASONS[OLD_TEMPLATE], f"This workload {explanation}")
            if warning not in plan.events:
                plan.events.append(warning)
        elif OLD_TEMPLATE in annotations_of(step.obj):
            annotations = dict(annotations_of(step.obj))
            del annotations[OLD_TEMPLATE]
            unmarked = with_metadata(step.obj, {"annotations": annotations})
            plan.steps[index] = replace(step, obj=unmarked)
