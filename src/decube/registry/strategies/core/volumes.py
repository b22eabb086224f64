"""The strategies of PersistentVolumes and PersistentVolumeClaims."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.api import PersistentVolume, PersistentVolumeClaim, TypedObjectReference
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.local_volumes import STATE, VolumeDirectoryState, volume_directory_state
from decube.kube.metadata import Object, annotations_of
from decube.kube.nodes import BETA_NODE_LABELS
from decube.kube.quantities import parse_quantity
from decube.kube.replicated_volumes import copy_node_of
from decube.kube.schema.json_values import deep_copy
from decube.kube.validation import formats
from decube.kube.validation.claims import (
    VOLUME_MODES,
    set_pvc_spec_defaults,
    validate_access_modes,
    validate_pvc_spec,
)
from decube.kube.validation.resources import round_up_quantities_to_milli
from decube.kube.validation.scheduling import validate_node_selector
from decube.kube.validation.values import (
    validate_path_has_no_backsteps,
    validate_required_string_format,
    validate_string_format,
)
from decube.kube.validation.volume_sources import (
    SourceValidator,
    set_volume_source_defaults,
    validate_csi_driver_name,
    validate_volume_source,
)
from decube.kube.validation.warnings.fields import (
    deprecated_annotation_warnings,
    deprecated_volume_type_warnings,
    fractional_pvc_size_warnings,
    node_selector_term_warnings,
)
from decube.kube.volumes import BETA_MOUNT_OPTIONS, BETA_STORAGE_CLASS
from decube.registry.strategies.base import (
    CoreV1BaseStrategy,
    Strategy,
    copy_missing_fields,
    copy_or_remove_field,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import (
        CSIPersistentVolumeSource,
        LocalVolumeSource,
        NodeSelectorRequirement,
        PersistentVolumeClaimSpec,
        PersistentVolumeSpec,
        VolumeResourceRequirements,
    )

_RECLAIM_POLICIES: Final = frozenset({"Delete", "Recycle", "Retain"})
# In Kubernetes' order: of several sources, the first is validated and the others are forbidden.
_ORDER: Final = (
    "hostPath gcePersistentDisk awsElasticBlockStore glusterfs flocker nfs rbd quobyte cephfs "
    "iscsi cinder fc flexVolume azureFile vsphereVolume photonPersistentDisk portworxVolume "
    "azureDisk scaleIO local storageos csi"
)
_SOURCES: Final = tuple(_ORDER.split())
# The groups and kinds that `dataSource` may name. `dataSourceRef` may name any.
_DATA_SOURCE_KINDS: Final = (
    ("", "PersistentVolumeClaim"),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
)
_DEPRECATED_CLAIM_ANNOTATIONS: Final = {
    BETA_STORAGE_CLASS: 'deprecated since v1.8; use "storageClassName" attribute instead'
}
_DEPRECATED_VOLUME_ANNOTATIONS: Final = {
    **_DEPRECATED_CLAIM_ANNOTATIONS,
    BETA_MOUNT_OPTIONS: 'deprecated since v1.31; use "mountOptions" attribute instead',
}


class PersistentVolumeStrategy(CoreV1BaseStrategy[PersistentVolume]):
    """The strategy of PersistentVolumes."""

    def set_defaults(self, volume: PersistentVolume) -> None:
        """Default the reclaim policy, `volumeMode`, the source's fields and the phase."""
        spec = volume["spec"]
        spec.setdefault("persistentVolumeReclaimPolicy", "Retain")
        spec.setdefault("volumeMode", "Filesystem")
        set_volume_source_defaults(spec)
        round_up_quantities_to_milli(spec.get("capacity"))
        volume["status"].setdefault("phase", "Pending")

    def prepare_for_create(self, volume: PersistentVolume) -> None:
        """Reset the status of a new PersistentVolume to `Pending`."""
        now = volume["metadata"]["creationTimestamp"]
        volume["status"] = {"phase": "Pending", "lastPhaseTransitionTime": now}

    def set_status_timestamps(
        self, volume: PersistentVolume, old: PersistentVolume, now: str
    ) -> None:
        """Set `lastPhaseTransitionTime` to now if the phase changed and the client set no time."""
        status, old_status = volume["status"], old["status"]
        old_time = old_status.get("lastPhaseTransitionTime")
        if status.get("phase") == old_status.get("phase"):
            copy_missing_fields(status, old_status, "lastPhaseTransitionTime")
        elif status.get("lastPhaseTransitionTime") in (None, old_time):
            status["lastPhaseTransitionTime"] = now

    def validate(self, volume: PersistentVolume, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidatePersistentVolumeSpec`."""
        spec = volume["spec"]
        if not spec.get("accessModes"):
            errors.required("spec.accessModes")
        validate_access_modes(spec.get("accessModes", []), "spec.accessModes", errors)
        _validate_capacity(spec.get("capacity", {}), errors)
        policy = spec["persistentVolumeReclaimPolicy"]
        if policy not in _RECLAIM_POLICIES:
            path = "spec.persistentVolumeReclaimPolicy"
            errors.unsupported(path, policy, _RECLAIM_POLICIES)
        node_selector = spec.get("nodeAffinity", {}).get("required")
        if node_selector:
            validate_node_selector(node_selector, "spec.nodeAffinity.required", errors)
        elif "nodeAffinity" in spec:
            errors.required("spec.nodeAffinity.required", "must specify required node constraints")
        validate_volume_source(spec, _SOURCES, "spec", errors, _SOURCE_VALIDATORS)
        is_local = next((name for name in _SOURCES if name in spec), "") == "local"
        if is_local and "nodeAffinity" not in spec:
            errors.required("spec.nodeAffinity", "Local volume requires node affinity")
        if name := spec.get("storageClassName"):
            validate_string_format(name, formats.subdomain, "spec.storageClassName", errors)
        _validate_volume_attributes_class(spec, errors)
        if spec["volumeMode"] not in VOLUME_MODES:
            errors.unsupported("spec.volumeMode", spec["volumeMode"], VOLUME_MODES)

    def validate_against_old_object(
        self, volume: PersistentVolume, old: PersistentVolume, errors: FieldErrorList
    ) -> None:
        """Validate that the source, `volumeMode` and `nodeAffinity` are unchanged."""
        _validate_recreation(volume, old, errors)
        spec = volume["spec"]
        old_spec = _old_volume_spec_with_allowed_changes(spec, old["spec"])
        if any(spec.get(name) != old_spec.get(name) for name in _SOURCES):
            detail = "spec.persistentvolumesource is immutable after creation"
            errors.forbidden("spec.persistentvolumesource", detail)
        if spec["volumeMode"] != old_spec["volumeMode"]:
            errors.invalid("volumeMode", spec["volumeMode"], IMMUTABLE)
        if "volumeAttributesClassName" in old_spec.keys() - spec.keys():
            detail = "update from non-nil value to nil is forbidden"
            errors.forbidden("spec.volumeAttributesClassName", detail)
        if "nodeAffinity" in old_spec and spec.get("nodeAffinity") != old_spec["nodeAffinity"]:
            detail = f"{IMMUTABLE}, except for updating from beta label to GA"
            errors.invalid("nodeAffinity", spec.get("nodeAffinity"), detail)

    def warnings(self, volume: PersistentVolume) -> Iterator[str]:
        """Warn about deprecated annotations, reclaim policies, node labels and volume plugins."""
        spec = volume["spec"]
        yield from deprecated_annotation_warnings(volume, _DEPRECATED_VOLUME_ANNOTATIONS)
        if spec["persistentVolumeReclaimPolicy"] == "Recycle":
            yield (
                "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. "
                "Instead, the recommended approach is to use dynamic provisioning."
            )
        terms = spec.get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms")
        for index, term in enumerate(terms or ()):
            path = f"spec.nodeAffinity.required.nodeSelectorTerms[{index}]"
            yield from node_selector_term_warnings(term, path)
        yield from deprecated_volume_type_warnings(spec, "spec")


def _validate_recreation(
    volume: PersistentVolume, old: PersistentVolume, errors: FieldErrorList
) -> None:
    """Protect the copy of a missing directory, which may be all that is left of its files."""
    states = volume_directory_state(old), volume_directory_state(volume)
    is_recreated = states == (VolumeDirectoryState.MISSING, VolumeDirectoryState.PENDING)
    if is_recreated and (node := copy_node_of(volume)):
        claim = volume["spec"].get("claimRef") or {}
        detail = (
            f"it has a copy on {node}, which the empty volume would overwrite: use "
            f"`decube volumes promote {claim.get('namespace')}/{claim.get('name')}`"
        )
        errors.forbidden(f"metadata.annotations[{STATE}]", detail)


def _old_volume_spec_with_allowed_changes(
    spec: PersistentVolumeSpec, old_spec: PersistentVolumeSpec
) -> PersistentVolumeSpec:
    """Return a volume's old spec with the changes that its immutable fields allow.

    A CSI source can get a `controllerExpandSecretRef`, and beta labels can become stable ones.
    """
    allowed = deep_copy(old_spec)
    if "csi" in allowed:
        copy_missing_fields(allowed["csi"], spec.get("csi", {}), "controllerExpandSecretRef")
    for new, old in zip(
        _node_affinity_requirements(spec), _node_affinity_requirements(allowed), strict=False
    ):
        if old["key"] in BETA_NODE_LABELS and new["key"] == BETA_NODE_LABELS[old["key"]][1]:
            old["key"] = new["key"]
    return allowed


def _node_affinity_requirements(spec: PersistentVolumeSpec) -> Iterator[NodeSelectorRequirement]:
    for term in spec.get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms") or ():
        yield from term.get("matchExpressions", ())


def _validate_volume_attributes_class(spec: PersistentVolumeSpec, errors: FieldErrorList) -> None:
    name, path = spec.get("volumeAttributesClassName"), "spec.volumeAttributesClassName"
    if name is None:
        return
    if name:
        validate_string_format(name, formats.subdomain, path, errors)
    else:
        errors.required(path, "an empty string is disallowed")
    if "csi" not in spec:
        errors.required("spec.csi", "has to be specified when using volumeAttributesClassName")


def _validate_capacity(capacity: dict[str, str], errors: FieldErrorList) -> None:
    if not capacity:
        errors.required("spec.capacity")
    if capacity.keys() != {"storage"}:
        errors.unsupported("spec.capacity", capacity or None, ("storage",))
    for name, value in capacity.items():
        quantity = parse_quantity(value)
        if quantity.nano < 0:
            errors.invalid(
                f"spec.capacity[{name}]", quantity.value, "must be a valid resource quantity"
            )
        if quantity.nano <= 0:
            errors.invalid(f"spec.capacity[{name}]", value, "must be greater than zero")


def _validate_local_volume_source(
    source: LocalVolumeSource, path: str, errors: FieldErrorList
) -> None:
    if source["path"]:
        validate_path_has_no_backsteps(source["path"], f"{path}.path", errors)
    else:
        errors.required(f"{path}.path")


def _validate_csi_source(
    source: CSIPersistentVolumeSource, path: str, errors: FieldErrorList
) -> None:
    validate_csi_driver_name(source["driver"], f"{path}.driver", errors)
    if not source["volumeHandle"]:
        errors.required(f"{path}.volumeHandle")
    for user in ("controllerPublish", "controllerExpand", "nodePublish", "nodeExpand"):
        field = f"{user}SecretRef"
        if (secret := cast("Object", source).get(field)) is not None:
            for name, check in (
                ("name", formats.subdomain),
                ("namespace", formats.dns_label_error),
            ):
                field_path = f"{path}.{field}.{name}"
                validate_required_string_format(secret.get(name), check, field_path, errors)


_SOURCE_VALIDATORS: Final[dict[str, SourceValidator]] = {
    "local": _validate_local_volume_source,
    "csi": _validate_csi_source,
}


class PersistentVolumeClaimStrategy(Strategy[PersistentVolumeClaim]):
    """The strategy of PersistentVolumeClaims."""

    status_updates_metadata = True
    has_generation = False

    def set_defaults(self, claim: PersistentVolumeClaim) -> None:
        """Default `volumeMode` and the phase, and round the quantities."""
        set_pvc_spec_defaults(claim["spec"])
        status = claim["status"]
        status.setdefault("phase", "Pending")
        round_up_quantities_to_milli(status.get("capacity"))
        round_up_quantities_to_milli(status.get("allocatedResources"))

    def prepare_for_create(self, claim: PersistentVolumeClaim) -> None:
        """Reset a new claim's status to `Pending`, and sync `dataSource` and `dataSourceRef`."""
        claim["status"] = {"phase": "Pending"}
        _sync_data_source_and_ref(claim["spec"], {})

    def prepare_for_update(self, claim: PersistentVolumeClaim, old: PersistentVolumeClaim) -> None:
        """Keep a claim's stored status on an update, and sync `dataSource` and `dataSourceRef`."""
        copy_or_remove_field(claim, old, "status")
        _sync_data_source_and_ref(claim["spec"], old["spec"])

    def validate(self, claim: PersistentVolumeClaim, errors: FieldErrorList) -> None:
        """Validate a PersistentVolumeClaim's spec."""
        validate_pvc_spec(claim["spec"], "spec", errors)

    def validate_against_old_object(
        self, claim: PersistentVolumeClaim, old: PersistentVolumeClaim, errors: FieldErrorList
    ) -> None:
        """Validate that the spec is unchanged, except that a bound claim may be resized."""
        _validate_storage_class_and_vac_update(claim, old, errors)
        spec, old_spec = claim["spec"].copy(), old["spec"].copy()
        if not old_spec.get("volumeName"):
            spec.pop("volumeName", None)
        if "storageClassName" not in old_spec:
            annotation = annotations_of(old).get(BETA_STORAGE_CLASS)
            if annotation in (None, spec.get("storageClassName")):
                spec.pop("storageClassName", None)
        size, old_size = (
            compared["resources"].get("requests", {}).get("storage", "0")
            for compared in (spec, old_spec)
        )
        if claim["status"].get("phase") == "Bound":
            spec["resources"] = _with_storage_request(spec["resources"], old_size)
            for compared in (spec, old_spec):
                compared.pop("volumeAttributesClassName", None)
        if spec["volumeMode"] != old_spec["volumeMode"]:
            errors.invalid("volumeMode", spec["volumeMode"], IMMUTABLE)
        if spec != old_spec:
            detail = (
                "spec is immutable after creation except resources.requests and "
                "volumeAttributesClassName for bound claims"
            )
            errors.forbidden("spec", detail)
        if parse_quantity(size).nano < parse_quantity(old_size).nano:
            capacity = old["status"].get("capacity", {}).get("storage", "0")
            if parse_quantity(size).nano <= parse_quantity(capacity).nano:
                detail = "field can not be less than status.capacity"
                errors.forbidden("spec.resources.requests.storage", detail)

    def warnings(self, claim: PersistentVolumeClaim) -> Iterator[str]:
        """Warn about a claim's deprecated annotation, and about a fractional storage size."""
        yield from deprecated_annotation_warnings(claim, _DEPRECATED_CLAIM_ANNOTATIONS)
        yield from fractional_pvc_size_warnings(claim["spec"], "spec")


def _validate_storage_class_and_vac_update(
    claim: PersistentVolumeClaim, old: PersistentVolumeClaim, errors: FieldErrorList
) -> None:
    """Forbid changing the storage class annotation, or unsetting a VolumeAttributesClass in use."""
    spec, old_spec = claim["spec"], old["spec"]
    annotation, old_annotation = (
        annotations_of(side).get(BETA_STORAGE_CLASS, "") for side in (claim, old)
    )
    is_moved_to_spec = (
        not annotation
        and "storageClassName" not in old_spec
        and spec.get("storageClassName") == old_annotation
    )
    if annotation != old_annotation and not is_moved_to_spec:
        errors.invalid(f"metadata.annotations.{BETA_STORAGE_CLASS}", annotation, IMMUTABLE)
    name = spec.get("volumeAttributesClassName")
    is_removed = not name and name != old_spec.get("volumeAttributesClassName")
    if is_removed and "currentVolumeAttributesClassName" in old["status"]:
        errors.forbidden(
            "spec.volumeAttributesClassName",
            f"update to {'nil' if name is None else 'empty string'} is forbidden when "
            "status.currentVolumeAttributesClassName is not nil",
        )


def _with_storage_request(
    resources: VolumeResourceRequirements, size: str
) -> VolumeResourceRequirements:
    return {**resources, "requests": {**resources.get("requests", {}), "storage": size}}


def _sync_data_source_and_ref(
    spec: PersistentVolumeClaimSpec, old_spec: PersistentVolumeClaimSpec
) -> None:
    """Fill `dataSource` and `dataSourceRef` from each other, like `NormalizeDataSources`."""
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source and not reference:
        group_kind = (source.get("apiGroup") or "", source["kind"])
        if group_kind in _DATA_SOURCE_KINDS or "dataSource" in old_spec:
            spec["dataSourceRef"] = cast("TypedObjectReference", dict(source))
        else:
            del spec["dataSource"]
    elif reference and not source and not reference.get("namespace"):
        spec["dataSource"] = {
            "apiGroup": reference["apiGroup"],
            "kind": reference["kind"],
            "name": reference["name"],
        }
