"""Validation of the annotations that have a meaning on pods."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kube.fencing.marks import SINGLETON, why_not_fenceable
from decube.kube.metadata import annotations_of
from decube.kube.pods import (
    APP_ARMOR_ANNOTATION_PREFIX,
    DELETION_COST_ANNOTATION,
    MIRROR_ANNOTATION,
    all_containers,
)

if TYPE_CHECKING:
    from decube.kube.api import Pod, PodSpec, PodTemplateSpec
    from decube.kube.field_errors import FieldErrorList

_APP_ARMOR_PROFILE: Final = re.compile(r"|runtime/default|unconfined|localhost/.*")
_SINGLETON_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?")
_INTEGER: Final = re.compile(r"0|-[0-9]{1,10}|[1-9][0-9]{0,9}")


def validate_pod_annotations(pod: Pod | PodTemplateSpec, path: str, errors: FieldErrorList) -> None:
    """Validate the annotations of a pod or template, like `ValidatePodSpecificAnnotations`."""
    annotations, spec = pod.get("metadata", {}).get("annotations"), pod["spec"]
    if not annotations:
        return
    if MIRROR_ANNOTATION in annotations and not spec.get("nodeName"):
        detail = "must set spec.nodeName if mirror pod annotation is set"
        errors.invalid(f"{path}[{MIRROR_ANNOTATION}]", annotations[MIRROR_ANNOTATION], detail)
    cost = annotations.get(DELETION_COST_ANNOTATION, "0")
    if not (_INTEGER.fullmatch(cost) and -(2**31) <= int(cost) < 2**31):
        errors.invalid(f"{path}[{DELETION_COST_ANNOTATION}]", cost, "must be a 32bit integer")
    if SINGLETON in annotations:
        _validate_singleton(annotations[SINGLETON], spec, f"{path}[{SINGLETON}]", errors)
    names = {container["name"] for container in all_containers(spec)}
    for key, profile in annotations.items():
        if not key.startswith(APP_ARMOR_ANNOTATION_PREFIX):
            continue
        if (name := key.removeprefix(APP_ARMOR_ANNOTATION_PREFIX)) not in names:
            errors.invalid(f"{path}[{key}]", name, "container not found")
        if not _APP_ARMOR_PROFILE.fullmatch(profile):
            errors.invalid(f"{path}[{key}]", profile, f'invalid AppArmor profile name: "{profile}"')


def _validate_singleton(name: str, spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    # With "true" on all of them, unrelated workloads would wait for each other.
    if not _SINGLETON_NAME.fullmatch(name) or name in ("true", "false"):
        detail = 'must be a name that only these pods have in their namespace, such as "scheduler"'
        errors.invalid(path, name, detail)
    elif reason := why_not_fenceable(spec):
        errors.invalid(path, name, reason)


def validate_pod_annotations_update(pod: Pod, old_pod: Pod, errors: FieldErrorList) -> None:
    """Validate that an update keeps the annotations of mirror pods, AppArmor and singletons."""
    new, old = annotations_of(pod), annotations_of(old_pod)
    if new == old:
        return
    if new.get(SINGLETON) != old.get(SINGLETON):
        detail = "may not change on an existing pod; change the template of its workload"
        errors.forbidden(f"metadata.annotations[{SINGLETON}]", detail)
    for key in sorted(new.keys() | old.keys()):
        if new.get(key) != old.get(key) and (
            key == MIRROR_ANNOTATION or key.startswith(APP_ARMOR_ANNOTATION_PREFIX)
        ):
            change = "remove or update" if key in old else "add"
            subject = (
                "mirror pod annotation" if key == MIRROR_ANNOTATION else "AppArmor annotations"
            )
            errors.forbidden(f"metadata.annotations[{key}]", f"may not {change} {subject}")
