"""The rules of pods."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.registry.strategies.base import keep
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.registry.strategies.core.ephemeral import (
    EPHEMERAL,
    check_ephemeral_change,
    keep_all_but_ephemeral,
)
from decube.parts.orchestrator.registry.strategies.core.pod_changes import check_pod_change
from decube.parts.orchestrator.validation.pods import (
    default_pod,
    prepare_pod_for_create,
    tolerate_short_failures,
    validate_pod,
    validate_pod_create,
)
from decube.parts.orchestrator.validation.values import check_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_FINISHED: Final = ("Failed", "Succeeded")


class Pods(CoreRules):
    """Pods. One without containers is a record of the flat API, which keeps its form."""

    has_generation = True

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_pod(item)

    def prepare_for_create(self, item: Object) -> None:
        """Set the initial status, and the fields that the API server adds to the spec."""
        prepare_pod_for_create(item)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep the status, and the priority if a client does not know it."""
        keep(item, before, "status")
        if is_record(before):
            self._keep_record(item, before)
            return
        tolerate_short_failures(item["spec"])
        for name in ("priority", "preemptionPolicy"):
            if name in before["spec"]:
                item["spec"].setdefault(name, before["spec"][name])

    def prepare_for_subresource_update(self, item: Object, before: Object, part: str) -> None:
        """Keep everything but the ephemeral containers, if those are changed."""
        if part == EPHEMERAL:
            keep_all_but_ephemeral(item, before)
        else:
            super().prepare_for_subresource_update(item, before, part)

    def _keep_record(self, item: Object, before: Object) -> None:
        """Remove the defaults that a record of the flat API does not have."""
        same = deepcopy(before)
        self.set_defaults(same)
        if {**item["spec"], "containers": item["spec"].get("containers") or []} == same["spec"]:
            keep(item, before, "spec")

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep the spec, and what an agent may not know."""
        super().prepare_for_status_update(item, before)
        status, old = item["status"], before.get("status", {})
        for name in ("qosClass", "observedGeneration", "resourceClaimStatuses"):
            if name in old:
                status.setdefault(name, old[name])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Validate the spec."""
        validate_pod(item, causes)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Validate the spec, and reject the fields that a new pod must not have."""
        validate_pod_create(item, causes)

    def validate_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change. A record of the flat API stays one."""
        if not is_record(before):
            self.validate(item, causes)
            check_pod_change(item, before, causes)
        elif item["spec"] != before["spec"]:
            causes.forbidden("spec", "a pod without containers cannot get other fields")

    def validate_subresource_update(
        self, item: Object, before: Object, part: str, causes: FieldErrors
    ) -> None:
        """Check a change. Running pods can get ephemeral containers, for `kubectl debug`."""
        if part == EPHEMERAL and not is_record(before):
            self.validate(item, causes)
            check_ephemeral_change(item, before, causes)
        elif part == "resize" and item["spec"] != before["spec"]:
            causes.forbidden("spec", "DeCube cannot resize a pod in place: replace the pod")
        else:
            self.validate_update(item, before, causes)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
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
