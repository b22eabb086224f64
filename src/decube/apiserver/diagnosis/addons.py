"""Reports the workloads of add-ons that run an earlier image than this DeCube pins."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast, get_args

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube.addons import manifests
from decube.kube.addons.upgrade import UNDONE
from decube.kube.metadata import name_of
from decube.model.addons.names import IMAGE_ANNOTATION, AddonName

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object


def diagnose_workload_and_addon(
    kind: ResourceKind,
    diagnose: Callable[[UserScopedLister, Any], Finding | None],
    view: UserScopedLister,
    workload: Object,
) -> Finding | None:
    """Return what `diagnose` finds in a workload, or else that it is an outdated add-on."""
    finding, name = diagnose(view, workload), manifests.addon_of(workload)
    if finding or name not in get_args(AddonName):
        return finding
    pinned = manifests.pinned_images(cast("AddonName", name)).get(name_of(workload), "")
    image = manifests.image_of(workload)
    if not manifests.is_older_image(image, pinned, in_any_registry=True):
        return None
    undone = view.last_warning_event_message(workload, UNDONE)
    message = f"runs {image}, which lacks the fixes of {pinned}{undone and '; it '}{undone}"
    is_chosen = IMAGE_ANNOTATION in (workload["metadata"].get("annotations") or {})
    command = f"decube addons enable {name}" + " --image IMAGE" * is_chosen
    step = f"see that the nodes can get the new image, and run `{command}`"
    subject = DiagnosedObjectRef.from_object(kind, workload)
    return Finding(subject, "AddonOutdated", message, step, "warning")
