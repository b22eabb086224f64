"""The strategy of Pods. Their defaulting and validation is in `validation.pods`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.api import Pod, PodSpec
from decube.kube.fencing.marks import FENCING_LABEL, singleton_of
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.pods import has_no_containers, is_terminal
from decube.kube.resize import RESIZE_SUBRESOURCE
from decube.kube.schema.json_values import deep_copy
from decube.kube.schema.semantic import POD_SPEC, RESOURCE_REQUIREMENTS, semantic_equal
from decube.kube.validation import formats
from decube.kube.validation.container_states import validate_container_state_transitions
from decube.kube.validation.pod_annotations import validate_pod_annotations_update
from decube.kube.validation.pod_level_resources import (
    set_default_pod_level_resources,
    validate_pod_level_resources,
)
from decube.kube.validation.pod_specs import CONTAINER_LISTS
from decube.kube.validation.pods import (
    add_default_tolerations,
    prepare_pod_for_create,
    set_pod_defaults,
    validate_ephemeral_containers_update,
    validate_pod,
    validate_pod_create,
    validate_pod_update,
)
from decube.kube.validation.resize import validate_pod_resize
from decube.kube.validation.values import ip_address_error, validate_one_per_ip_family
from decube.kube.validation.warnings.fields import non_dns_label_name_warnings
from decube.kube.validation.warnings.pods import pod_warnings
from decube.registry.strategies.base import (
    CoreV1BaseStrategy,
    copy_missing_fields,
    copy_or_remove_field,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.kube.api import HostIP, PodIP
    from decube.kube.metadata import Object

_EPHEMERAL_CONTAINERS: Final = "ephemeralcontainers"
"""The subresource through which `kubectl debug` adds containers."""


class PodStrategy(CoreV1BaseStrategy[Pod]):
    """The strategy of Pods.

    DeCube's non-Kubernetes API can also create pods without containers. Their spec is immutable.
    """

    has_generation = True

    def set_defaults(self, pod: Pod) -> None:
        """Set the defaults of a pod's spec and status."""
        set_pod_defaults(pod)

    def prepare_for_create(self, pod: Pod) -> None:
        """Set a new pod's initial status, and the fields that the API server adds to its spec."""
        # Only now, because mutating admission can add containers and their requests.
        set_default_pod_level_resources(pod["spec"])
        prepare_pod_for_create(pod)
        if singleton_of(pod):  # An agent of an earlier release would run it without a fence.
            selector = pod["spec"].get("nodeSelector") or {}
            pod["spec"]["nodeSelector"] = {**selector, FENCING_LABEL: "true"}

    def prepare_for_update(self, pod: Pod, old: Pod) -> None:
        """Keep a pod's stored status, and restore spec fields such as `priority` if omitted."""
        copy_or_remove_field(pod, old, "status")
        if has_no_containers(old):
            self._undo_containerless_pod_defaulting(pod, old)
            return
        add_default_tolerations(pod["spec"])
        # Pods stored by earlier releases lack the default, and their spec is immutable.
        resources, old_resources = pod["spec"].get("resources"), old["spec"].get("resources")
        if not semantic_equal(resources, old_resources, RESOURCE_REQUIREMENTS):
            set_default_pod_level_resources(pod["spec"])
        copy_missing_fields(pod["spec"], old["spec"], "priority", "preemptionPolicy", "resources")

    def prepare_for_subresource_update(self, pod: Pod, old: Pod, subresource: str) -> None:
        """Let the subresources `ephemeralcontainers` and `resize` change only their fields."""
        if subresource == _EPHEMERAL_CONTAINERS:
            _drop_non_ephemeral_container_updates(pod, old)
        elif subresource == RESIZE_SUBRESOURCE and not has_no_containers(old):
            _drop_non_resize_updates(pod, old)
        else:
            super().prepare_for_subresource_update(pod, old, subresource)

    def _undo_containerless_pod_defaulting(self, pod: Pod, old: Pod) -> None:
        """Undo the spec defaults of a pod stored without containers: its spec is immutable."""
        defaulted = deep_copy(old)
        self.set_defaults(defaulted)
        if {**pod["spec"], "containers": pod["spec"].get("containers") or []} == defaulted["spec"]:
            copy_or_remove_field(pod, old, "spec")

    def prepare_for_status_update(self, pod: Pod, old: Pod) -> None:
        """On a status update, keep the pod's stored spec and omitted fields such as `qosClass`."""
        super().prepare_for_status_update(pod, old)
        fields = (
            "qosClass",
            "observedGeneration",
            "resourceClaimStatuses",
            "extendedResourceClaimStatus",
        )
        copy_missing_fields(pod["status"], old.get("status", {}), *fields)

    def validate(self, pod: Pod, errors: FieldErrorList) -> None:
        """Validate a pod's spec."""
        validate_pod(pod, errors)
        validate_pod_level_resources(pod["spec"], "spec", errors)

    def validate_create(self, pod: Pod, errors: FieldErrorList) -> None:
        """Validate a new pod's spec, and reject the fields that a new pod must not have."""
        validate_pod_create(pod, errors)
        validate_pod_level_resources(pod["spec"], "spec", errors)

    def validate_update(self, pod: Pod, old: Pod, errors: FieldErrorList) -> None:
        """Validate an updated pod, and that only the mutable fields of its spec changed."""
        if not has_no_containers(old):
            self.validate(pod, errors)
            validate_pod_update(pod, old, errors)
        elif pod["spec"] != old["spec"]:
            errors.forbidden("spec", "a pod without containers cannot get other fields")

    def validate_subresource_update(
        self, pod: Pod, old: Pod, subresource: str, errors: FieldErrorList
    ) -> None:
        """Validate added ephemeral containers, or an in-place resize."""
        if subresource == _EPHEMERAL_CONTAINERS and not has_no_containers(old):
            self.validate(pod, errors)
            validate_ephemeral_containers_update(pod, old, errors)
        elif subresource == RESIZE_SUBRESOURCE and not has_no_containers(old):
            self.validate(pod, errors)
            validate_pod_resize(pod, old, errors)
        else:
            self.validate_update(pod, old, errors)

    def validate_status_update(self, pod: Pod, old: Pod, errors: FieldErrorList) -> None:
        """Validate the pod and host IPs, and that `qosClass` is unchanged."""
        status = pod["status"]
        if pod_ips := status.get("podIPs"):
            if has_no_containers(old):
                # Services and network policies would use them.
                errors.forbidden("status.podIPs", "a pod without containers has no addresses")
            _validate_status_ips(pod_ips, "status.podIPs", errors)
        if host_ips := status.get("hostIPs"):
            _validate_status_ips(host_ips, "status.hostIPs", errors)
        validate_pod_annotations_update(pod, old, errors)
        for index, condition in enumerate(status.get("conditions", ())):
            if problem := formats.qualified_name_error(condition["type"]):
                errors.invalid(f"status.conditions[{index}].Type", condition["type"], problem)
        if (generation := status.get("observedGeneration", 0)) < 0:
            errors.invalid(
                "status.observedGeneration", generation, "must be a non-negative integer"
            )
        if (qos := status.get("qosClass")) != old.get("status", {}).get("qosClass"):
            errors.invalid("status.qosClass", qos, IMMUTABLE)

    def validate_status_transition(self, pod: Pod, old: Pod, errors: FieldErrorList) -> None:
        """Validate that terminated containers stay terminated unless they may restart."""
        validate_container_state_transitions(pod, old, errors)

    def deletion_grace_period_s(self, pod: Pod, requested_s: int | None) -> int:
        """Return the grace period of a deletion: 0 for an unscheduled or terminal pod."""
        if has_no_containers(pod):
            return 0
        spec = pod["spec"]
        if not spec.get("nodeName") or is_terminal(pod):
            return 0
        grace_s = (
            spec.get("terminationGracePeriodSeconds", 0) if requested_s is None else requested_s
        )
        return 1 if grace_s < 0 else int(grace_s)

    def warnings_on_create(self, pod: Pod) -> Iterator[str]:
        """Return the API warnings for a new pod's name and spec."""
        yield from non_dns_label_name_warnings(pod, "the Pod's hostname")
        yield from pod_warnings(pod)


def _validate_status_ips(
    entries: Sequence[PodIP | HostIP], path: str, errors: FieldErrorList
) -> None:
    addresses = [entry.get("ip", "") for entry in entries]
    for index, address in enumerate(addresses):
        if problem := ip_address_error(address):
            errors.invalid(f"{path}[{index}]", address, problem)
    validate_one_per_ip_family(addresses, "IP", path, errors)


def _drop_non_ephemeral_container_updates(pod: Pod, old: Pod) -> None:
    """Undo all changes to a pod except those of `spec.ephemeralContainers`."""
    containers = pod["spec"].get("ephemeralContainers")
    spec = old["spec"].copy()
    spec.pop("ephemeralContainers", None)
    if containers:
        spec["ephemeralContainers"] = containers
    _drop_non_spec_updates(pod, old, spec)


def _drop_non_resize_updates(pod: Pod, old: Pod) -> None:
    """Undo all changes but those of `resources` and `resizePolicy`, like `dropNonResizeUpdates`."""
    sent, spec = pod["spec"], deep_copy(old["spec"])
    for field in CONTAINER_LISTS:
        containers, stored = sent.get(field) or [], spec.get(field, [])
        if [item["name"] for item in containers] != [item["name"] for item in stored]:
            spec[field] = containers  # Validation says what is wrong with them.
            continue
        for target, source in zip(stored, containers, strict=True):
            copy_or_remove_field(target, source, "resources")
            copy_or_remove_field(target, source, "resizePolicy")
    if "resources" in sent:
        spec["resources"] = sent["resources"]
    if not semantic_equal(spec, old["spec"], POD_SPEC):
        set_default_pod_level_resources(spec)
    _drop_non_spec_updates(pod, old, spec)


def _drop_non_spec_updates(pod: Pod, old: Pod, spec: PodSpec) -> None:
    """Reset an updated pod to the stored pod `old`, and then set its spec to `spec`.

    The updated pod keeps its own `managedFields`.
    """
    metadata = {**old["metadata"], "managedFields": pod["metadata"].get("managedFields")}
    fields = cast("Object", pod)
    fields.clear()
    fields.update({**old, "metadata": metadata, "spec": spec})
