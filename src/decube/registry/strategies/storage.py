"""The strategies of `storage.k8s.io`: StorageClasses, CSIDrivers, VolumeAttachments and others."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import (
    CSIDriver,
    CSINode,
    CSIStorageCapacity,
    StorageClass,
    VolumeAttachment,
    VolumeAttributesClass,
)
from decube.kube.field_errors import IMMUTABLE, NOT_NEGATIVE, FieldErrorList
from decube.kube.quantities import parse_quantity
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_non_negative_fields,
    validate_string_format,
)
from decube.kube.validation.volume_sources import validate_csi_driver_name
from decube.kube.validation.warnings.fields import (
    DEPRECATED_NODE_LABELS,
    deprecated_node_label_warnings,
)
from decube.registry.strategies.base import StatuslessStrategy, Strategy, validate_immutable_fields

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import CSIDriverSpec, TopologySelectorLabelRequirement

_RECLAIM_POLICIES: Final = ("Delete", "Retain")
_BINDING_MODES: Final = ("Immediate", "WaitForFirstConsumer")
_FS_GROUP_POLICIES: Final = ("File", "None", "ReadWriteOnceWithFSType")
_LIFECYCLE_MODES: Final = ("Persistent", "Ephemeral")
_TOKEN_LIFETIME_S_MIN: Final = 600
_UPDATE_PERIOD_S_MIN: Final = 10
_ONE_SOURCE: Final = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"


class StorageClassStrategy(StatuslessStrategy[StorageClass]):
    """The strategy of StorageClasses."""

    def set_defaults(self, storage_class: StorageClass) -> None:
        """Default `reclaimPolicy` and `volumeBindingMode`."""
        storage_class.setdefault("reclaimPolicy", "Delete")
        storage_class.setdefault("volumeBindingMode", "Immediate")

    def validate(self, storage_class: StorageClass, errors: FieldErrorList) -> None:
        """Validate the provisioner, the policies and the allowed topologies."""
        _validate_provisioner_name(storage_class["provisioner"], "provisioner", errors)
        if (policy := storage_class["reclaimPolicy"]) not in ("", *_RECLAIM_POLICIES):
            errors.unsupported("reclaimPolicy", policy, _RECLAIM_POLICIES)
        if (mode := storage_class["volumeBindingMode"]) not in _BINDING_MODES:
            errors.unsupported("volumeBindingMode", mode, _BINDING_MODES)
        for path, requirement in _allowed_topology_requirements(storage_class):
            validate_string_format(
                requirement["key"], formats.qualified_name_error, f"{path}.key", errors
            )
            if not requirement["values"]:
                errors.required(f"{path}.values")

    def validate_against_old_object(
        self, storage_class: StorageClass, old: StorageClass, errors: FieldErrorList
    ) -> None:
        """Validate that an update leaves the immutable fields of a StorageClass unchanged."""
        old = {**old}
        self.set_defaults(old)
        fields = ("parameters", "provisioner", "reclaimPolicy", "volumeBindingMode")
        validate_immutable_fields(storage_class, old, fields, errors)

    def warnings(self, storage_class: StorageClass) -> Iterator[str]:
        """Warn about deprecated node labels in `allowedTopologies`."""
        for path, requirement in _allowed_topology_requirements(storage_class):
            if requirement["key"] in DEPRECATED_NODE_LABELS:
                yield f"{path}.key: {DEPRECATED_NODE_LABELS[requirement['key']]}"


def _allowed_topology_requirements(
    storage_class: StorageClass,
) -> Iterator[tuple[str, TopologySelectorLabelRequirement]]:
    for index, term in enumerate(storage_class.get("allowedTopologies", ())):
        for position, requirement in enumerate(term.get("matchLabelExpressions", ())):
            yield f"allowedTopologies[{index}].matchLabelExpressions[{position}]", requirement


def _validate_provisioner_name(name: str, path: str, errors: FieldErrorList) -> None:
    if name:
        validate_string_format(name.lower(), formats.qualified_name_error, path, errors)
    else:
        errors.required(path)


class VolumeAttributesClassStrategy(StatuslessStrategy[VolumeAttributesClass]):
    """The strategy of VolumeAttributesClasses."""

    def validate(self, attributes: VolumeAttributesClass, errors: FieldErrorList) -> None:
        """Validate a VolumeAttributesClass's `driverName`, and that it has `parameters`."""
        _validate_provisioner_name(attributes["driverName"], "driverName", errors)
        if not attributes.get("parameters"):
            errors.required("parameters", "must contain at least one key/value pair")

    def validate_against_old_object(
        self, attributes: VolumeAttributesClass, old: VolumeAttributesClass, errors: FieldErrorList
    ) -> None:
        """Validate that the driver and the parameters are unchanged."""
        for name in ("driverName", "parameters"):
            if attributes.get(name) != old.get(name):
                errors.forbidden(name, f"updates to {name} are forbidden.")


class CSIDriverStrategy(StatuslessStrategy[CSIDriver]):
    """The strategy of CSIDrivers."""

    requires_resource_version = True

    def set_defaults(self, driver: CSIDriver) -> None:
        """Set the defaults of the spec, like `SetDefaults_CSIDriver`."""
        spec = driver["spec"]
        spec.setdefault("attachRequired", True)
        spec.setdefault("fsGroupPolicy", "ReadWriteOnceWithFSType")
        spec.setdefault("volumeLifecycleModes", ["Persistent"])
        spec.setdefault("podInfoOnMount", False)
        spec.setdefault("preventPodSchedulingIfMissing", False)
        spec.setdefault("requiresRepublish", False)
        spec.setdefault("seLinuxMount", False)
        spec.setdefault("storageCapacity", False)

    def prepare_for_update(self, driver: CSIDriver, old: CSIDriver) -> None:
        """Increment a CSIDriver's `metadata.generation` if its spec changed."""
        if driver["spec"] != old["spec"]:
            driver["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1

    def validate(self, driver: CSIDriver, errors: FieldErrorList) -> None:
        """Validate the spec, like `validateCSIDriverSpec`."""
        spec = driver["spec"]
        if spec["fsGroupPolicy"] not in _FS_GROUP_POLICIES:
            errors.unsupported("spec.fsGroupPolicy", spec["fsGroupPolicy"], _FS_GROUP_POLICIES)
        for mode in spec["volumeLifecycleModes"]:
            if mode not in _LIFECYCLE_MODES:
                errors.unsupported("spec.volumeLifecycleModes", mode, _LIFECYCLE_MODES)
        period_s = spec.get("nodeAllocatableUpdatePeriodSeconds", _UPDATE_PERIOD_S_MIN)
        if period_s < _UPDATE_PERIOD_S_MIN:
            detail = f"must be greater than or equal to {_UPDATE_PERIOD_S_MIN} seconds"
            errors.invalid("spec.nodeAllocatableUpdatePeriodSeconds", period_s, detail)
        _validate_token_requests(spec, errors)

    def validate_against_old_object(
        self, driver: CSIDriver, old: CSIDriver, errors: FieldErrorList
    ) -> None:
        """Validate that `attachRequired` and `volumeLifecycleModes` are unchanged."""
        spec = driver["spec"]
        # Kubernetes misspells the first one.
        for name, path in (
            ("attachRequired", "spec.attachedRequired"),
            ("volumeLifecycleModes", "spec.volumeLifecycleModes"),
        ):
            if name in old["spec"] and spec.get(name) != old["spec"].get(name):
                errors.invalid(path, spec.get(name), IMMUTABLE)

    def warnings_on_create(self, driver: CSIDriver) -> Iterator[str]:
        """Warn if `tokenRequests` is set without `serviceAccountTokenInSecrets`."""
        spec = driver["spec"]
        if "tokenRequests" in spec and "serviceAccountTokenInSecrets" not in spec:
            yield (
                "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set "
                "to true to prevent possible logging of tokens in volume attributes"
            )


def _validate_token_requests(spec: CSIDriverSpec, errors: FieldErrorList) -> None:
    requests = spec.get("tokenRequests", [])
    audiences = (request["audience"] for request in requests)
    for index, audience, is_repeated in enumerate_with_duplicate_flag(audiences):
        path = f"spec.tokenRequests[{index}]"
        lifetime_s = requests[index].get("expirationSeconds", _TOKEN_LIFETIME_S_MIN)
        if is_repeated:
            errors.duplicate(f"{path}.audience", audience)
        elif lifetime_s < _TOKEN_LIFETIME_S_MIN:
            detail = "may not specify a duration less than 10 minutes"
            errors.invalid(f"{path}.expirationSeconds", lifetime_s, detail)
    if "serviceAccountTokenInSecrets" in spec and not requests:
        errors.invalid(
            "spec.serviceAccountTokenInSecrets",
            spec["serviceAccountTokenInSecrets"],
            "serviceAccountTokenInSecrets is set but no tokenRequests are specified",
        )


class CSINodeStrategy(Strategy[CSINode]):
    """The strategy of CSINodes. Keeps `spec.drivers` mutable, since node agents rewrite it."""

    has_generation = False
    requires_resource_version = True

    def validate(self, node: CSINode, errors: FieldErrorList) -> None:
        """Validate each driver, like `validateCSINodeDriver`."""
        drivers = node["spec"]["drivers"] or []
        names = (driver["name"] for driver in drivers)
        for index, name, is_repeated in enumerate_with_duplicate_flag(names):
            driver, path = drivers[index], f"spec.drivers[{index}]"
            validate_csi_driver_name(name, f"{path}.name", errors)
            if is_repeated:
                errors.duplicate(f"{path}.name", name)
            if not driver["nodeID"]:
                errors.required(f"{path}.nodeID")
            allocatable = driver.get("allocatable", {})
            validate_non_negative_fields(allocatable, ("count",), f"{path}.allocatable", errors)
            for key in driver.get("topologyKeys") or ():
                if not key:
                    errors.required(path)
                validate_string_format(key, formats.qualified_name_error, path, errors)


class CSIStorageCapacityStrategy(StatuslessStrategy[CSIStorageCapacity]):
    """The strategy of CSIStorageCapacities."""

    requires_resource_version = True

    def validate(self, capacity: CSIStorageCapacity, errors: FieldErrorList) -> None:
        """Validate `nodeTopology`, `storageClassName` and `capacity`."""
        validate_label_selector(capacity.get("nodeTopology"), "nodeTopology", errors)
        validate_string_format(
            capacity["storageClassName"], formats.subdomain, "storageClassName", errors
        )
        if parse_quantity(capacity.get("capacity", "0")).nano < 0:
            errors.invalid("capacity", capacity["capacity"], NOT_NEGATIVE)

    def validate_against_old_object(
        self, capacity: CSIStorageCapacity, old: CSIStorageCapacity, errors: FieldErrorList
    ) -> None:
        """Validate that `nodeTopology` and `storageClassName` are unchanged."""
        validate_immutable_fields(capacity, old, ("nodeTopology", "storageClassName"), errors)

    def warnings(self, capacity: CSIStorageCapacity) -> Iterator[str]:
        """Warn about deprecated node labels in `nodeTopology`."""
        requirements = capacity.get("nodeTopology", {}).get("matchExpressions", ())
        for index, requirement in enumerate(requirements):
            path = f"nodeTopology.matchExpressions[{index}].key"
            yield from deprecated_node_label_warnings(requirement["key"], path)


class VolumeAttachmentStrategy(Strategy[VolumeAttachment]):
    """The strategy of VolumeAttachments."""

    has_generation = False
    requires_resource_version = True

    def validate(self, attachment: VolumeAttachment, errors: FieldErrorList) -> None:
        """Validate `attacher` and `nodeName`, and that `source` has exactly one field."""
        spec, path = attachment["spec"], "spec.source.persistentVolumeName"
        validate_csi_driver_name(spec["attacher"], "spec.attacher", errors)
        validate_string_format(spec["nodeName"], formats.subdomain, "spec.nodeName", errors)
        if not spec["source"]:
            errors.required("spec.source", _ONE_SOURCE)
        elif len(spec["source"]) > 1:
            errors.forbidden("spec.source", _ONE_SOURCE)
        elif (volume := spec["source"].get("persistentVolumeName")) is not None:
            if not volume:
                errors.required(path, "must specify non empty persistentVolumeName")
            validate_string_format(volume, formats.subdomain, path, errors)

    def validate_against_old_object(
        self, attachment: VolumeAttachment, old: VolumeAttachment, errors: FieldErrorList
    ) -> None:
        """Validate that the spec is unchanged."""
        validate_immutable_fields(attachment, old, ("spec",), errors)
