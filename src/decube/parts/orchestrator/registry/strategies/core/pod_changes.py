"""Which fields of a pod can change after its creation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_RULE: Final = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only "
    "additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set "
    "to 1 if it was previously negative)"
)
_FREE: Final = ("activeDeadlineSeconds", "tolerations", "schedulingGates")


def check_pod_change(item: Object, before: Object, causes: FieldErrors) -> None:
    """Check a change of a pod."""
    now, old = item["spec"], before["spec"]
    for title in ("containers", "initContainers"):
        if len(now.get(title) or ()) != len(old.get(title) or ()):
            causes.forbidden(f"spec.{title}", "pod updates may not add or remove containers")
            return
    _check_deadline(now, old, causes)
    _check_tolerations(now, old, causes)
    gates = {gate["name"] for gate in old.get("schedulingGates", ())}
    for number, gate in enumerate(now.get("schedulingGates", ())):
        if gate["name"] not in gates:
            text = f"only deletion is allowed, but found new scheduling gate '{gate['name']}'"
            causes.forbidden(f"spec.schedulingGates[{number}].name", text)
    is_gated = bool(gates)
    if _fixed(now, is_gated=is_gated) != _fixed(old, is_gated=is_gated):
        causes.forbidden("spec", _RULE)
    elif is_gated:
        _check_narrowing(now, old, causes)


def _fixed(spec: Object, *, is_gated: bool) -> Object:
    """Return the part of a spec that cannot change. A gated pod can still get other nodes."""
    found = {name: value for name, value in spec.items() if name not in _FREE}
    if is_gated:
        found.pop("nodeSelector", None)
        affinity = found.pop("affinity", {})
        found["affinity"] = {key: affinity[key] for key in affinity if key != "nodeAffinity"}
    for title in ("containers", "initContainers"):
        if title in found:
            found[title] = [{**container, "image": ""} for container in found[title]]
    return found


def _check_deadline(now: Object, old: Object, causes: FieldErrors) -> None:
    name, field = "activeDeadlineSeconds", "spec.activeDeadlineSeconds"
    if name not in old:
        return
    if name not in now:
        causes.invalid(field, None, "must not update from a positive integer to nil value")
    elif now[name] > old[name]:
        causes.invalid(field, now[name], "must be less than or equal to previous value")


def _check_tolerations(now: Object, old: Object, causes: FieldErrors) -> None:
    def without_time(spec: Object) -> set[frozenset[tuple[str, str]]]:
        return {
            frozenset(field for field in toleration.items() if field[0] != "tolerationSeconds")
            for toleration in spec.get("tolerations", ())
        }

    if not without_time(old) <= without_time(now):
        text = "existing toleration can not be modified except its tolerationSeconds"
        causes.forbidden("spec.tolerations", text)


def _check_narrowing(now: Object, old: Object, causes: FieldErrors) -> None:
    """Check that a pod that is not scheduled yet only gets more conditions for its node."""
    selector = now.get("nodeSelector", {})
    if any(selector.get(key) != value for key, value in old.get("nodeSelector", {}).items()):
        text = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        causes.invalid("spec.nodeSelector", selector, text)
