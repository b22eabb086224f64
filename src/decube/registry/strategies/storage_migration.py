"""The strategy of StorageVersionMigrations."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from decube.kube.conditions import is_condition_true
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_conditions
from decube.kube.validation.values import validate_string_format
from decube.registry.strategies.base import Strategy, validate_immutable_fields

if TYPE_CHECKING:
    from decube.kube.api import StorageVersionMigration
    from decube.kube.field_errors import FieldErrorList


class StorageVersionMigrationStrategy(Strategy["StorageVersionMigration"]):
    """A migration names one resource for good, and its outcome is final."""

    has_generation = False
    requires_resource_version = True

    def validate(self, migration: StorageVersionMigration, errors: FieldErrorList) -> None:
        """Validate the resource and its group, like `ValidateStorageVersionMigration`."""
        target, path = migration["spec"]["resource"], "spec.resource"
        if resource := target["resource"]:
            validate_string_format(resource, formats.dns_1035_label, f"{path}.resource", errors)
        else:
            errors.required(f"{path}.resource", "resource is required to be set")
        if group := target["group"]:
            validate_string_format(group, formats.subdomain, f"{path}.group", errors)

    def validate_against_old_object(
        self,
        migration: StorageVersionMigration,
        old: StorageVersionMigration,
        errors: FieldErrorList,
    ) -> None:
        """Validate that the spec is unchanged."""
        validate_immutable_fields(migration, old, ("spec",), errors)

    def validate_status_update(
        self,
        migration: StorageVersionMigration,
        old: StorageVersionMigration,
        errors: FieldErrorList,
    ) -> None:
        """Validate a status, like `ValidateStorageVersionMigrationStatusUpdate`."""
        status, old_status = migration["status"], old.get("status", {})
        version, conditions = status.get("resourceVersion", ""), status.get("conditions", [])
        if version and not re.fullmatch(r"[1-9][0-9]*", version):
            detail = f"resource version is not well formed: {version}"
            errors.invalid("status.resourceVersion", version, detail)
        validate_conditions(conditions, "status.conditions", errors)
        if old_status.get("resourceVersion"):
            validate_immutable_fields(status, old_status, ("resourceVersion",), errors, "status.")
        if is_condition_true(conditions, "Succeeded") and is_condition_true(conditions, "Failed"):
            detail = "Both success and failed conditions cannot be true at the same time"
            errors.invalid("status.conditions", conditions, detail)
        for outcome, name in (("Succeeded", "Success"), ("Failed", "Failed")):
            was_true = is_condition_true(old_status.get("conditions"), outcome)
            if was_true and not is_condition_true(conditions, outcome):
                detail = f"{name} condition cannot be set to false once it is true"
                errors.invalid("status.conditions", conditions, detail)
