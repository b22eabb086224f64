"""The rules of pods."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.model.resource_lists import qos_class
from decube.parts.orchestrator.registry.strategies.base import keep
from decube.parts.orchestrator.registry.strategies.core.affinity import PREFERRED, REQUIRED
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.registry.strategies.core.ephemeral import (
    EPHEMERAL,
    check_ephemeral_change,
    keep_all_but_ephemeral,
)
from decube.parts.orchestrator.registry.strategies.core.pod_changes import check_pod_change
from decube.parts.orchestrator.registry.strategies.core.pod_specs import (
    check_pod_spec,
    default_pod_spec,
)
from decube.parts.orchestrator.registry.strategies.core.tolerations import tolerate_short_failures
from decube.parts.orchestrator.registry.strategies.core.values import check_ip

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_FINISHED: Final = ("Failed", "Succeeded")


class Pods(CoreRules):
    """Pods. One without containers is a record of the flat API, which keeps its form."""

    has_generation = True

    def default(self, item: Object) -> None:
        """Set the defaults."""
        spec = item["spec"]
        if spec.get("terminationGracePeriodSeconds", 0) < 0:
            spec["terminationGracePeriodSeconds"] = 1
        for container in _long_lived(spec):
            resources = container.get("resources", {})
            if limits := resources.get("limits"):
                resources["requests"] = {**limits, **resources.get("requests", {})}
            for port in container.get("ports", ()) if spec.get("hostNetwork") else ():
                if port["containerPort"]:
                    port.setdefault("hostPort", port["containerPort"])
        spec.setdefault("enableServiceLinks", True)
        default_pod_spec(spec)
        _default_addresses(item.get("status", {}))

    def prepare_create(self, item: Object) -> None:
        """Set the first status, and what Kubernetes adds to the spec."""
        item["status"] = {"phase": "Pending"}
        tolerate_short_failures(item["spec"])
        _apply_label_keys(item)
        if item["spec"].get("schedulingGates"):
            item["status"]["conditions"] = [_gated(item["metadata"]["creationTimestamp"])]
        item["status"]["qosClass"] = qos_class(item["spec"])

    def prepare_update(self, item: Object, before: Object) -> None:
        """Keep the status, and the priority if a client does not know it."""
        keep(item, before, "status")
        if is_record(before):
            self._keep_record(item, before)
            return
        tolerate_short_failures(item["spec"])
        for name in ("priority", "preemptionPolicy"):
            if name in before["spec"]:
                item["spec"].setdefault(name, before["spec"][name])

    def prepare_part(self, item: Object, before: Object, part: str) -> None:
        """Keep everything but the ephemeral containers, if those are changed."""
        if part == EPHEMERAL:
            keep_all_but_ephemeral(item, before)
        else:
            super().prepare_part(item, before, part)

    def _keep_record(self, item: Object, before: Object) -> None:
        """Remove the defaults that a record of the flat API does not have."""
        same = deepcopy(before)
        self.default(same)
        if {**item["spec"], "containers": item["spec"].get("containers") or []} == same["spec"]:
            keep(item, before, "spec")

    def prepare_status(self, item: Object, before: Object) -> None:
        """Keep the spec, and what an agent may not know."""
        super().prepare_status(item, before)
        status, old = item["status"], before.get("status", {})
        for name in ("qosClass", "observedGeneration", "resourceClaimStatuses"):
            if name in old:
                status.setdefault(name, old[name])

    def check(self, item: Object, causes: FieldErrors) -> None:
        """Check a pod."""
        spec = item["spec"]
        check_pod_spec(spec, "spec", causes)
        grace_s = spec["terminationGracePeriodSeconds"]
        if grace_s < 0:
            causes.invalid("spec.terminationGracePeriodSeconds", grace_s, NOT_NEGATIVE)
        for title in ("containers", "initContainers"):
            for number, container in enumerate(spec.get(title) or ()):
                image = container.get("image", "")
                if image != image.strip():
                    text = "must not have leading or trailing whitespace"
                    causes.invalid(f"spec.{title}[{number}].image", image, text)

    def check_create(self, item: Object, causes: FieldErrors) -> None:
        """Check what only a running pod can have."""
        self.check(item, causes)
        if item["spec"].get("ephemeralContainers"):
            causes.forbidden("spec.ephemeralContainers", "cannot be set on create")
        if item["spec"].get("resourceClaims"):
            causes.forbidden("spec.resourceClaims", "DeCube does not allocate devices by claims")
        if item["spec"].get("nodeName") and item["spec"].get("schedulingGates"):
            text = "cannot be set until all schedulingGates have been cleared"
            causes.forbidden("spec.nodeName", text)

    def check_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change. A record of the flat API stays one."""
        if not is_record(before):
            self.check(item, causes)
            check_pod_change(item, before, causes)
        elif item["spec"] != before["spec"]:
            causes.forbidden("spec", "a pod without containers cannot get other fields")

    def check_part(self, item: Object, before: Object, part: str, causes: FieldErrors) -> None:
        """Check a change. Running pods can get ephemeral containers, for `kubectl debug`."""
        if part == EPHEMERAL and not is_record(before):
            self.check(item, causes)
            check_ephemeral_change(item, before, causes)
        elif part == "resize" and item["spec"] != before["spec"]:
            causes.forbidden("spec", "DeCube cannot resize a pod in place: replace the pod")
        else:
            self.check_update(item, before, causes)

    def check_status(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check the addresses, and that the class that was computed at creation stays."""
        if is_record(before) and item["status"].get("podIPs"):
            # Services and network policies would use them.
            causes.forbidden("status.podIPs", "a pod without containers has no addresses")
        for name in ("podIPs", "hostIPs"):
            for number, address in enumerate(item["status"].get(name, ())):
                check_ip(address.get("ip", ""), f"status.{name}[{number}]", causes)
        now, old = (one.get("status", {}).get("qosClass") for one in (item, before))
        if now != old:
            causes.invalid("status.qosClass", now, "field is immutable")

    def grace_period_s(self, item: Object, wanted_s: int | None) -> int:
        """Return how long a pod may stop: no time if it does not run anywhere."""
        if is_record(item):
            return 0
        spec, phase = item["spec"], item.get("status", {}).get("phase")
        if not spec.get("nodeName") or phase in _FINISHED:
            return 0
        grace_s = spec.get("terminationGracePeriodSeconds", 0) if wanted_s is None else wanted_s
        return 1 if grace_s < 0 else int(grace_s)


def _long_lived(spec: Object) -> Iterator[Object]:
    yield from spec["containers"] or ()
    yield from spec.get("initContainers", ())


def _default_addresses(status: Object) -> None:
    """Complete the first address and the list of all from each other."""
    addresses = status.get("podIPs", [])
    if first := status.get("podIP"):
        if not addresses or addresses[0].get("ip") != first:
            status["podIPs"] = [{"ip": first}]
    elif addresses:
        status["podIP"] = addresses[0]["ip"]


def _gated(now: str) -> dict[str, Any]:
    """Return the condition of a pod that the scheduler has to ignore for now."""
    return {
        "type": "PodScheduled",
        "status": "False",
        "lastProbeTime": None,
        "lastTransitionTime": now,
        "reason": "SchedulingGated",
        "message": "Scheduling is blocked due to non-empty scheduling gates",
    }


def _apply_label_keys(pod: Object) -> None:
    """Add the pod's own values of `matchLabelKeys` to the selectors."""
    labels, spec = pod["metadata"].get("labels", {}), pod["spec"]
    terms = list(spec.get("topologySpreadConstraints", ()))
    for name in ("podAffinity", "podAntiAffinity"):
        pods = spec.get("affinity", {}).get(name, {})
        terms += pods.get(REQUIRED, ())
        terms += (term["podAffinityTerm"] for term in pods.get(PREFERRED, ()))
    for term in terms:
        if "labelSelector" not in term:
            continue
        for name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
            for key in term.get(name, ()):
                if key in labels:
                    condition = {"key": key, "operator": operator, "values": [labels[key]]}
                    term["labelSelector"].setdefault("matchExpressions", []).append(condition)
