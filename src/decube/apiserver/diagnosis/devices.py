"""Diagnoses why a pod waits for a device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.device_supply import find_shortage
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds
from decube.kube.devices.claims import allocated_devices_of, resource_claim_names_of_pod
from decube.kube.metadata import namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.api import Pod
    from decube.kube.metadata import Object

_WAIT_STEP: Final = (
    "wait for a pod to release its devices, or add some; compare "
    "`decube get resourceslices` with `decube get resourceclaims -A`"
)
DEVICE_SCHEDULING_STEPS: Final = {
    "CEL ": "correct the selector; `has()` tests whether a device has an attribute",
    "a resource pool": "read the log of the driver that publishes the pool's ResourceSlices",
    "cannot allocate all claims": _WAIT_STEP,
    "device class": "install the driver with its DeviceClass, or correct `deviceClassName`",
    "trying to allocate devices": "narrow the selectors of its claims, or drop a constraint",
    "not available on the node": "make room on the node of its shared claim, or use another claim",
    "resourceclaim": "see `decube describe resourceclaims`",
}
"""By a phrase of the scheduler."""


def diagnose_pod_awaiting_claims(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return a finding if a pod's claim is not generated yet, or its devices are not ready."""
    subject, namespace = DiagnosedObjectRef.from_object(kinds.PODS, pod), namespace_of(pod)
    generated = {item["name"] for item in pod.get("status", {}).get("resourceClaimStatuses", ())}
    for entry in pod["spec"].get("resourceClaims", ()):
        template = entry.get("resourceClaimTemplateName")
        if not template or entry["name"] in generated:
            continue
        error = view.last_warning_event_message(pod, "FailedResourceClaimCreation")
        message = f"has no claim from the template {template}{error and ': '}{error}"
        finding = Finding(subject, "NoResourceClaim", message, f"run `decube describe {subject}`")
        target = DiagnosedObjectRef(kinds.RESOURCE_CLAIM_TEMPLATES, namespace, template)
        if view.can_check(*target) and not view.has(*target):
            return Finding(
                subject, finding.reason, "has no claim", cause=view.diagnose_missing_object(target)
            )
        return finding if error or not view.is_recently_created(pod) else None
    for name in resource_claim_names_of_pod(pod):
        target = DiagnosedObjectRef(kinds.RESOURCE_CLAIMS, namespace, name)
        claim = view.get(*target) if view.can_check(*target) else None
        for device in allocated_devices_of(claim or {}):
            if (needed := device.get("bindingConditions")) and not view.is_recently_created(pod):
                message = f"waits for the device {device['device']} to be {' and '.join(needed)}"
                step = f"read the log of the driver {device['driver']}"
                return Finding(subject, "DeviceNotReady", message, step)
    return None


def diagnose_claims_of_pod(view: UserScopedLister, pod: Pod) -> Iterator[Finding]:
    """Yield the missing claims of an unschedulable pod, and then its unallocated ones."""
    claims = {}
    for name in resource_claim_names_of_pod(pod):
        target = DiagnosedObjectRef(kinds.RESOURCE_CLAIMS, namespace_of(pod), name)
        if (claim := view.get(*target)) is None:
            yield view.diagnose_missing_object(target)
        elif "allocation" not in claim.get("status", {}):
            claims[target] = claim
    findings = [_diagnose_unallocated_claim(view, *item) for item in claims.items()]
    # One claim that can never be allocated holds back the others.
    yield from sorted(findings, key=lambda finding: finding.next_step == _WAIT_STEP)


def _diagnose_unallocated_claim(
    view: UserScopedLister, target: DiagnosedObjectRef, claim: Object
) -> Finding:
    requests = claim["spec"].get("devices", {}).get("requests") or ()
    message = f"has no devices: it asks for {', '.join(map(_describe_request, requests))}"
    if view.may_read(kinds.RESOURCE_SLICES, "", "") and view.is_empty(kinds.RESOURCE_SLICES):
        step = "install the driver, or read the log of its pods"
        return Finding(target, "NotAllocated", f"{message}, but no driver publishes any", step)
    for request in requests:
        exact = request.get("exactly")
        if exact and (shortage := find_shortage(view, request["name"], exact)):
            message += f", but {shortage.message}"
            return Finding(target, "NotAllocated", message, shortage.next_step)
    return Finding(target, "NotAllocated", message, _WAIT_STEP)


def _describe_request(request: Object) -> str:
    return " or ".join(
        f"{alternative.get('count', 'all')} of the class {alternative.get('deviceClassName')}"
        for alternative in request.get("firstAvailable") or [request.get("exactly", {})]
    )
