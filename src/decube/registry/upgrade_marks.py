"""The annotations with which an upgrade marks objects from before a change of the rules.

A mark's key selects a behaviour, and its value explains it to the user. `migrations/` sets marks,
and whoever may write an object may remove them. Users can also copy those that grant nothing, so
that an exported CronJob keeps its times.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import annotations_of, name_of
from decube.kube.validation.metadata import FINALIZER_WITHOUT_DOMAIN, is_finalizer_missing_domain
from decube.kube.validation.scheduling import KEY_IN_BOTH_LISTS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.field_errors import FieldError, FieldErrorList
    from decube.kube.metadata import AnyObject, Object

MARK_PREFIX: Final = "upgrade.decube.io/"
DEBIAN_CRON: Final = f"{MARK_PREFIX}debian-cron"
"""A CronJob keeps the times of Debian's cron."""
INACTIVE: Final = f"{MARK_PREFIX}inactive"
"""A FlowSchema or an APIService has no effect."""
OLD_TEMPLATE: Final = f"{MARK_PREFIX}old-template"
"""A workload, and what is created from its templates, is exempt from two newer validations."""
MIN_AVAILABLE: Final = f"{MARK_PREFIX}min-available"
"""The `minAvailable: 0` of a PodDisruptionBudget is not in its manifest."""
POD_CIDR: Final = f"{MARK_PREFIX}pod-cidr"
"""A Node's `podCIDR` is outside of the pod network, and the node IPAM controller replaces it."""
REVIEW: Final = f"{MARK_PREFIX}review"
"""An object has another effect than when it was written. The mark only lists it as a problem."""

RECORD: Final = "decube.io/migrations"
"""The annotation of `RECORD_NAMESPACE` that says which objects are old, and what is migrated."""
RECORD_NAMESPACE: Final = "kube-system"
"""It cannot be deleted, and a snapshot has the record that fits its objects."""

_RESERVED: Final = (OLD_TEMPLATE, INACTIVE)
"""Users cannot add these. One lifts validations, and the other disables an object."""
_REMOVAL: Final = "run `kubectl annotate {subject} {mark}-`"
_REMEDIES: Final = {
    DEBIAN_CRON: f"change its schedule; or, for Kubernetes' rules with this one, {_REMOVAL}",
    INACTIVE: f"delete it if it is obsolete; to activate it, {_REMOVAL}",
    OLD_TEMPLATE: "correct its template, as Kubernetes requires",
    POD_CIDR: f"upgrade its agent; to keep it for a third-party CNI plugin, {_REMOVAL}",
    REVIEW: f"correct or delete it; if it is as you want it, {_REMOVAL}",
}
PROBLEM_REASONS: Final = {
    DEBIAN_CRON: "DebianCronRules",
    INACTIVE: "InactiveSinceUpgrade",
    OLD_TEMPLATE: "OutdatedTemplate",
    POD_CIDR: "PodCIDROutsideNetwork",
    REVIEW: "ReviewAfterUpgrade",
}
"""The marks that are listed as problems."""
MARK_HEIRS: Final = ("Pod", "PersistentVolumeClaim")
"""The kinds that get `OLD_TEMPLATE` from their workload, and have no template to correct."""


def remedy_for_mark(mark: str, subject: str) -> str:
    """Return what to do about a mark; `subject` names the object as arguments of kubectl."""
    return _REMEDIES[mark].format(subject=subject, mark=mark)


def find_template_faults(workload: Object) -> Iterator[str]:
    """Yield what `OLD_TEMPLATE` tolerates in the templates of a workload."""
    spec = workload.get("spec", {})
    spec = spec.get("jobTemplate", {}).get("spec", spec)
    template = spec.get("template") or {}
    for source in (template, *(spec.get("volumeClaimTemplates") or ())):
        for name in source.get("metadata", {}).get("finalizers") or ():
            if is_finalizer_missing_domain(name):
                yield f'the finalizer "{name}" without a domain'
    affinity = template.get("spec", {}).get("affinity", {})
    for rules in (affinity.get("podAffinity", {}), affinity.get("podAntiAffinity", {})):
        required = rules.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        preferred = rules.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
        for term in (*required, *(weighted.get("podAffinityTerm", {}) for weighted in preferred)):
            for key in term.get("matchLabelKeys") or ():
                if key in (term.get("mismatchLabelKeys") or ()):
                    yield f'the key "{key}" in both matchLabelKeys and mismatchLabelKeys'


def drop_tolerated_errors(obj: AnyObject, errors: FieldErrorList) -> None:
    """Remove the validation errors that `OLD_TEMPLATE` tolerates, if an object has that mark."""
    if OLD_TEMPLATE in annotations_of(obj):
        errors[:] = [error for error in errors if not _is_tolerated(error)]


def _is_tolerated(error: FieldError) -> bool:
    # The field counts too, because other messages can end with a user's text.
    field = error.field.rpartition("[")[0]
    if field == "metadata.finalizers":
        return error.message.endswith(FINALIZER_WITHOUT_DOMAIN)
    return field.endswith(".matchLabelKeys") and error.message.endswith(KEY_IN_BOTH_LISTS)


def drop_forged_marks(new: Object, old: Object) -> list[str]:
    """Undo what a user's write may not do to marks and to the record, and return warnings.

    `old` is empty for a creation. The write goes on, because manifests are often exported objects.
    """
    sent, stored = annotations_of(new), annotations_of(old) if old else {}
    forged = [mark for mark in _RESERVED if mark in sent and mark not in stored]
    has_record = old.get("kind") == "Namespace" and name_of(old) == RECORD_NAMESPACE
    if has_record and sent.get(RECORD) != stored.get(RECORD):
        forged.append(RECORD)
    if forged:
        annotations = {key: value for key, value in sent.items() if key not in forged}
        annotations |= {key: stored[key] for key in forged if key in stored}
        new["metadata"] = {**new["metadata"], "annotations": annotations}
        if not annotations:
            del new["metadata"]["annotations"]
    return [f"only an upgrade sets the annotation {key}" for key in forged if key in sent]


def allow_release_of_pod_cidrs(new: Object, old: Object, errors: FieldErrorList) -> None:
    """Let a controller remove the immutable `podCIDRs` of a Node that has the mark `POD_CIDR`."""
    if POD_CIDR in annotations_of(old) and not new.get("spec", {}).get("podCIDRs"):
        errors[:] = [error for error in errors if error.field != "spec.podCIDRs"]


def update_marks(new: Object, old: Object, *, is_replaced: bool) -> None:
    """Remove the marks that a user's update ends, and keep the others across a replacement.

    A manifest knows no marks, so `kubectl replace` would otherwise remove them by accident.
    """
    for mark, explanation in annotations_of(old).items():
        if (outlasts := _OUTLASTS_UPDATE.get(mark)) is None:
            continue
        annotations = dict(annotations_of(new))
        if is_replaced:
            annotations.setdefault(mark, explanation)
        if mark == MIN_AVAILABLE and mark in annotations:
            _update_implied_min_available(new.setdefault("spec", {}))
        if not outlasts(new, old):
            annotations.pop(mark, None)
        new["metadata"]["annotations"] = annotations
        if not annotations:
            del new["metadata"]["annotations"]


def _update_implied_min_available(spec: Object) -> None:
    if "maxUnavailable" not in spec:
        spec.setdefault("minAvailable", 0)
    elif spec.get("minAvailable") == 0:
        del spec["minAvailable"]  # A budget cannot have both, and the user knows only one.


def _has_only_old_faults(new: Object, old: Object) -> bool:
    faults = set(find_template_faults(new))
    return bool(faults) and faults <= set(find_template_faults(old))


def _has_same_effect(new: Object, old: Object) -> bool:
    # A manifest has none of the rules that an aggregated role has collected.
    names = ("aggregationRule",) if "aggregationRule" in old else ("spec", "rules", "subjects")
    return all(new.get(name) == old.get(name) for name in names)


_OUTLASTS_UPDATE: Final[Mapping[str, Callable[[Object, Object], bool]]] = {
    DEBIAN_CRON: lambda new, old: (
        new.get("spec", {}).get("schedule") == old.get("spec", {}).get("schedule")
    ),
    INACTIVE: lambda _new, _old: False,
    OLD_TEMPLATE: lambda new, old: old["kind"] in MARK_HEIRS or _has_only_old_faults(new, old),
    MIN_AVAILABLE: lambda new, _old: new.get("spec", {}).get("minAvailable") == 0,
    REVIEW: _has_same_effect,
}
