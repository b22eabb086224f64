"""Defaulting and validation of a pod's `volumes`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.metadata import Object
from decube.kube.quantities import parse_quantity
from decube.kube.service_accounts import is_token_volume
from decube.kube.validation import formats
from decube.kube.validation.certificate_projections import validate_certificate_projection
from decube.kube.validation.claims import set_pvc_spec_defaults, validate_pvc_spec
from decube.kube.validation.environment import (
    VOLUME_FIELD_PATHS,
    validate_field_ref,
    validate_resource_field_ref,
)
from decube.kube.validation.images import PULL_POLICIES, default_pull_policy
from decube.kube.validation.metadata import validate_labels
from decube.kube.validation.values import (
    validate_enum,
    validate_file_mode,
    validate_required_string_format,
    validate_volume_file_path,
)
from decube.kube.validation.volume_sources import (
    SourceValidator,
    set_volume_source_defaults,
    validate_volume_source,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import (
        ConfigMapProjection,
        ConfigMapVolumeSource,
        DownwardAPIProjection,
        DownwardAPIVolumeSource,
        EmptyDirVolumeSource,
        EphemeralVolumeSource,
        ImageVolumeSource,
        KeyToPath,
        ProjectedVolumeSource,
        SecretProjection,
        SecretVolumeSource,
        ServiceAccountTokenProjection,
        Volume,
    )
    from decube.kube.field_errors import FieldErrorList

_DEFAULT_FILE_MODE: Final = 0o644
_SOURCES_WITH_MODE: Final = ("secret", "configMap", "downwardAPI", "projected")
_TOKEN_EXPIRATION_S: Final = 3600
_TOKEN_EXPIRATION_S_MIN: Final = 600
_TOKEN_EXPIRATION_S_MAX: Final = 2**32
# In Kubernetes' order: of several sources, the first is validated and the others are forbidden.
_ORDER: Final = (
    "emptyDir hostPath gitRepo gcePersistentDisk awsElasticBlockStore secret nfs iscsi glusterfs "
    "flocker persistentVolumeClaim rbd cinder cephfs quobyte downwardAPI fc flexVolume configMap "
    "azureFile vsphereVolume photonPersistentDisk portworxVolume azureDisk storageos projected "
    "scaleIO csi ephemeral image"
)
_SOURCES: Final = tuple(_ORDER.split())


def set_volume_defaults(volume: Volume) -> None:
    """Set the defaults of a volume. A volume without a source is an `emptyDir`."""
    if is_token_volume(volume):
        return
    if len(volume) == 1:
        volume["emptyDir"] = {}
    set_volume_source_defaults(volume)
    for name in _SOURCES_WITH_MODE:
        if name in volume:
            volume[name].setdefault("defaultMode", _DEFAULT_FILE_MODE)
    if "downwardAPI" in volume:
        _set_downward_api_defaults(volume["downwardAPI"])
    for source in volume.get("projected", {}).get("sources") or ():
        _set_downward_api_defaults(source.get("downwardAPI", {}))
        if "serviceAccountToken" in source:
            source["serviceAccountToken"].setdefault("expirationSeconds", _TOKEN_EXPIRATION_S)
    if "image" in volume:
        image = volume["image"]
        image.setdefault("pullPolicy", default_pull_policy(image.get("reference", "")))
    if template := volume.get("ephemeral", {}).get("volumeClaimTemplate"):
        set_pvc_spec_defaults(template["spec"])


def _set_downward_api_defaults(source: DownwardAPIVolumeSource | DownwardAPIProjection) -> None:
    for file in source.get("items", ()):
        if "fieldRef" in file:
            file["fieldRef"].setdefault("apiVersion", "v1")


def validate_volumes(volumes: list[Volume], path: str, errors: FieldErrorList) -> dict[str, Volume]:
    """Validate the volumes of a pod, and return the valid ones by name. Like `ValidateVolumes`."""
    valid: dict[str, Volume] = {}
    for index, volume in enumerate(volumes):
        field_path, name, error_count = f"{path}[{index}]", volume["name"], len(errors)
        if not is_token_volume(volume):
            validate_volume_source(volume, _SOURCES, field_path, errors, _VALIDATORS)
        validate_required_string_format(name, formats.dns_label_error, f"{field_path}.name", errors)
        if name in valid:
            errors.duplicate(f"{field_path}.name", name)
        if len(errors) == error_count:
            valid[name] = volume
    return valid


def _validate_empty_dir(source: EmptyDirVolumeSource, path: str, errors: FieldErrorList) -> None:
    if parse_quantity(source.get("sizeLimit", "0")).nano < 0:
        detail = "SizeLimit field must be a valid resource quantity"
        errors.forbidden(f"{path}.sizeLimit", detail)


def _validate_secret_volume(source: SecretVolumeSource, path: str, errors: FieldErrorList) -> None:
    if not source.get("secretName"):
        errors.required(f"{path}.secretName")
    validate_file_mode(source, "defaultMode", path, errors)
    _validate_key_to_path_items(source.get("items", ()), path, errors)


def _validate_config_map_or_secret_source(
    source: ConfigMapVolumeSource | ConfigMapProjection | SecretProjection,
    path: str,
    errors: FieldErrorList,
) -> None:
    if not source.get("name"):
        errors.required(f"{path}.name")
    validate_file_mode(source, "defaultMode", path, errors)
    _validate_key_to_path_items(source.get("items", ()), path, errors)


def _validate_key_to_path_items(
    items: Sequence[KeyToPath], path: str, errors: FieldErrorList
) -> None:
    """Validate the `items` of a ConfigMap or Secret source, which map keys to file paths."""
    for index, key_to_path in enumerate(items):
        field_path = f"{path}.items[{index}]"
        for name in ("key", "path"):
            if not key_to_path[name]:
                errors.required(f"{field_path}.{name}")
        validate_volume_file_path(key_to_path["path"], f"{field_path}.path", errors)
        validate_file_mode(key_to_path, "mode", field_path, errors)


def _validate_downward_api(
    source: DownwardAPIVolumeSource | DownwardAPIProjection, path: str, errors: FieldErrorList
) -> None:
    """Validate the files of a downward API volume or projection."""
    validate_file_mode(source, "defaultMode", path, errors)
    for file in source.get("items", ()):
        if not file["path"]:
            errors.required(f"{path}.path")
        validate_volume_file_path(file["path"], f"{path}.path", errors)
        if "fieldRef" in file:
            validate_field_ref(file["fieldRef"], f"{path}.fieldRef", errors, VOLUME_FIELD_PATHS)
            if "resourceFieldRef" in file:
                detail = "fieldRef and resourceFieldRef can not be specified simultaneously"
                errors.invalid(path, "resource", detail)
        elif "resourceFieldRef" in file:
            reference, field_path = file["resourceFieldRef"], f"{path}.resourceFieldRef"
            validate_resource_field_ref(reference, field_path, errors, needs_container=True)
        else:
            errors.required(path, "one of fieldRef and resourceFieldRef is required")
        validate_file_mode(file, "mode", path, errors)


def _validate_projected_volume(
    source: ProjectedVolumeSource, path: str, errors: FieldErrorList
) -> None:
    """Validate the sources of a projected volume, and that their file paths are unique."""
    validate_file_mode(source, "defaultMode", path, errors)
    paths: set[str] = set()
    for index, projection in enumerate(source["sources"] or ()):
        projection_path = f"{path}.sources[{index}]"
        if len(projection) > 1:
            errors.forbidden(projection_path, "may not specify more than 1 volume type per source")
        for name in ("secret", "configMap"):
            if name in projection:
                _validate_config_map_or_secret_source(
                    projection[name], f"{projection_path}.{name}", errors
                )
        if "downwardAPI" in projection:
            _validate_downward_api(
                projection["downwardAPI"], f"{projection_path}.downwardAPI", errors
            )
        if "serviceAccountToken" in projection:
            _validate_service_account_token_projection(
                projection["serviceAccountToken"], path, projection_path, errors
            )
        files = [
            (file["path"], content.get("name", file["path"]))
            for content in cast(Object, projection).values()
            for file in content.get("items", ())
        ]
        certificates = validate_certificate_projection(projection, projection_path, errors)
        for file_path, source_name in (*files, *zip(certificates, certificates, strict=True)):
            if file_path in paths:
                errors.invalid(path, source_name, "conflicting duplicate paths")
            paths.add(file_path)


def _validate_service_account_token_projection(
    token: ServiceAccountTokenProjection, path: str, projection_path: str, errors: FieldErrorList
) -> None:
    expiration_s, expiration_path = (
        token["expirationSeconds"],
        f"{projection_path}.serviceAccountToken.expirationSeconds",
    )
    if expiration_s < _TOKEN_EXPIRATION_S_MIN:
        errors.invalid(
            expiration_path, expiration_s, "may not specify a duration less than 10 minutes"
        )
    elif expiration_s > _TOKEN_EXPIRATION_S_MAX:
        errors.invalid(
            expiration_path, expiration_s, "may not specify a duration larger than 2^32 seconds"
        )
    if token["path"]:
        validate_volume_file_path(token["path"], f"{path}.path", errors)
    else:
        errors.required(f"{path}.path")


def _validate_ephemeral_volume(
    source: EphemeralVolumeSource, path: str, errors: FieldErrorList
) -> None:
    """Validate the `volumeClaimTemplate` of a generic ephemeral volume."""
    template, field_path = source.get("volumeClaimTemplate"), f"{path}.volumeClaimTemplate"
    if template is None:
        errors.required(field_path)
        return
    labels = template.get("metadata", {}).get("labels")
    validate_labels(labels, f"{field_path}.metadata.labels", errors)
    validate_pvc_spec(template["spec"], f"{field_path}.spec", errors)


def _validate_image_volume(source: ImageVolumeSource, path: str, errors: FieldErrorList) -> None:
    if not source.get("reference"):
        errors.required(f"{path}.reference")
    validate_enum(source["pullPolicy"], PULL_POLICIES, f"{path}.pullPolicy", errors)


_VALIDATORS: Final[dict[str, SourceValidator]] = {
    "emptyDir": _validate_empty_dir,
    "secret": _validate_secret_volume,
    "configMap": _validate_config_map_or_secret_source,
    "downwardAPI": _validate_downward_api,
    "projected": _validate_projected_volume,
    "ephemeral": _validate_ephemeral_volume,
    "image": _validate_image_volume,
}
