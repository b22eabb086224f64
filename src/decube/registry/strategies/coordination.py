"""The group `coordination.k8s.io`: Leases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.api import Lease
from decube.kube.validation.values import validate_non_negative_fields
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from decube.kube.field_errors import FieldErrorList


class LeaseStrategy(StatuslessStrategy[Lease]):
    """The strategy of Leases, which serve leader election and node heartbeats."""

    requires_resource_version = True
    allows_plain_finalizers = True

    def prepare_for_create(self, lease: Lease) -> None:
        """Drop the fields of coordinated leader election, which Kubernetes has off by default."""
        lease["spec"].pop("strategy", None)
        lease["spec"].pop("preferredHolder", None)

    def prepare_for_update(self, lease: Lease, _old: Lease) -> None:
        """Drop the fields of coordinated leader election from an updated Lease."""
        self.prepare_for_create(lease)

    def validate(self, lease: Lease, errors: FieldErrorList) -> None:
        """Validate `leaseDurationSeconds` and `leaseTransitions`."""
        spec = lease["spec"]
        if (duration_s := spec.get("leaseDurationSeconds", 1)) <= 0:
            errors.invalid("spec.leaseDurationSeconds", duration_s, "must be greater than 0")
        validate_non_negative_fields(spec, ("leaseTransitions",), "spec", errors)
