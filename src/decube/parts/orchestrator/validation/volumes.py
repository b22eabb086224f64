"""The volumes of pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.claims import check_claim_spec, default_claim_spec
from decube.parts.orchestrator.validation.environment import (
    FILE_FIELDS,
    check_amount_reference,
    check_field,
)
from decube.parts.orchestrator.validation.images import PULL_POLICIES, pull_policy
from decube.parts.orchestrator.validation.metadata import check_labels
from decube.parts.orchestrator.validation.values import (
    check_choice,
    check_file_path,
    check_mode,
    check_name,
)
from decube.parts.orchestrator.validation.volume_sources import check_source, default_source

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_FILE_MODE: Final = 0o644
_WITH_MODE: Final = ("secret", "configMap", "downwardAPI", "projected")
_TOKEN_S: Final = 3600
_TOKEN_S_MIN: Final = 600
_TOKEN_S_MAX: Final = 2**32
# In the order in which Kubernetes decides which of several sources is wrong.
_ORDER: Final = (
    "emptyDir hostPath gitRepo gcePersistentDisk awsElasticBlockStore secret nfs iscsi glusterfs "
    "flocker persistentVolumeClaim rbd cinder cephfs quobyte downwardAPI fc flexVolume configMap "
    "azureFile vsphereVolume photonPersistentDisk portworxVolume azureDisk storageos projected "
    "scaleIO csi ephemeral image"
)
_SOURCES: Final = tuple(_ORDER.split())


def default_volume(volume: Object) -> None:
    """Set the defaults of a volume. Without a source it is an empty directory."""
    if len(volume) == 1:
        volume["emptyDir"] = {}
    default_source(volume)
    for name in _WITH_MODE:
        if name in volume:
            volume[name].setdefault("defaultMode", _FILE_MODE)
    _default_files(volume.get("downwardAPI", {}))
    for source in volume.get("projected", {}).get("sources") or ():
        _default_files(source.get("downwardAPI", {}))
        if "serviceAccountToken" in source:
            source["serviceAccountToken"].setdefault("expirationSeconds", _TOKEN_S)
    if "image" in volume:
        image = volume["image"]
        image.setdefault("pullPolicy", pull_policy(image.get("reference", "")))
    if template := volume.get("ephemeral", {}).get("volumeClaimTemplate"):
        default_claim_spec(template["spec"])


def _default_files(source: Object) -> None:
    for item in source.get("items", ()):
        if "fieldRef" in item:
            item["fieldRef"].setdefault("apiVersion", "v1")


def check_volumes(volumes: list[Object], at: str, causes: FieldErrors) -> dict[str, Object]:
    """Check the volumes of a pod. Returns the valid ones by name, which containers can use."""
    valid: dict[str, Object] = {}
    for number, volume in enumerate(volumes):
        field, name, before = f"{at}[{number}]", volume["name"], len(causes)
        check_source(volume, _SOURCES, field, causes, _CHECKS)
        check_name(name, formats.dns_label, f"{field}.name", causes)
        if name in valid:
            causes.duplicate(f"{field}.name", name)
        if len(causes) == before:
            valid[name] = volume
    return valid


def _check_empty(source: Object, at: str, causes: FieldErrors) -> None:
    if parse_quantity(source.get("sizeLimit", "0")).nano < 0:
        text = "SizeLimit field must be a valid resource quantity"
        causes.forbidden(f"{at}.sizeLimit", text)


def _check_secret(source: Object, at: str, causes: FieldErrors) -> None:
    if not source.get("secretName"):
        causes.required(f"{at}.secretName")
    check_mode(source, "defaultMode", at, causes)
    _check_keys(source, at, causes)


def _check_config(source: Object, at: str, causes: FieldErrors) -> None:
    if not source.get("name"):
        causes.required(f"{at}.name")
    check_mode(source, "defaultMode", at, causes)
    _check_keys(source, at, causes)


def _check_keys(source: Object, at: str, causes: FieldErrors) -> None:
    """Check which keys become files."""
    for number, item in enumerate(source.get("items", ())):
        field = f"{at}.items[{number}]"
        for name in ("key", "path"):
            if not item[name]:
                causes.required(f"{field}.{name}")
        check_file_path(item["path"], f"{field}.path", causes)
        check_mode(item, "mode", field, causes)


def _check_pod_fields(source: Object, at: str, causes: FieldErrors) -> None:
    """Check files with facts about the pod."""
    check_mode(source, "defaultMode", at, causes)
    for item in source.get("items", ()):
        if not item["path"]:
            causes.required(f"{at}.path")
        check_file_path(item["path"], f"{at}.path", causes)
        if "fieldRef" in item:
            check_field(item["fieldRef"], f"{at}.fieldRef", causes, FILE_FIELDS)
            if "resourceFieldRef" in item:
                text = "fieldRef and resourceFieldRef can not be specified simultaneously"
                causes.invalid(at, "resource", text)
        elif "resourceFieldRef" in item:
            reference, field = item["resourceFieldRef"], f"{at}.resourceFieldRef"
            check_amount_reference(reference, field, causes, needs_container=True)
        else:
            causes.required(at, "one of fieldRef and resourceFieldRef is required")
        check_mode(item, "mode", at, causes)


def _check_projected(source: Object, at: str, causes: FieldErrors) -> None:
    """Check a volume with the files of several sources."""
    check_mode(source, "defaultMode", at, causes)
    paths: set[str] = set()
    for number, part in enumerate(source["sources"] or ()):
        field = f"{at}.sources[{number}]"
        if len(part) > 1:
            causes.forbidden(field, "may not specify more than 1 volume type per source")
        for name in ("secret", "configMap"):
            if name in part:
                _check_config(part[name], f"{field}.{name}", causes)
        if "downwardAPI" in part:
            _check_pod_fields(part["downwardAPI"], f"{field}.downwardAPI", causes)
        if "serviceAccountToken" in part:
            _check_token(part["serviceAccountToken"], at, field, causes)
        for content in part.values():
            for item in content.get("items", ()):
                if item["path"] in paths:
                    title = content.get("name", item["path"])
                    causes.invalid(at, title, "conflicting duplicate paths")
                paths.add(item["path"])


def _check_token(token: Object, at: str, field: str, causes: FieldErrors) -> None:
    duration_s, place = token["expirationSeconds"], f"{field}.serviceAccountToken.expirationSeconds"
    if duration_s < _TOKEN_S_MIN:
        causes.invalid(place, duration_s, "may not specify a duration less than 10 minutes")
    elif duration_s > _TOKEN_S_MAX:
        causes.invalid(place, duration_s, "may not specify a duration larger than 2^32 seconds")
    if token["path"]:
        check_file_path(token["path"], f"{at}.path", causes)
    else:
        causes.required(f"{at}.path")


def _check_ephemeral(source: Object, at: str, causes: FieldErrors) -> None:
    """Check a volume that is created for the pod."""
    template, field = source.get("volumeClaimTemplate"), f"{at}.volumeClaimTemplate"
    if template is None:
        causes.required(field)
        return
    labels = template.get("metadata", {}).get("labels")
    check_labels(labels, f"{field}.metadata.labels", causes)
    check_claim_spec(template["spec"], f"{field}.spec", causes)


def _check_image(source: Object, at: str, causes: FieldErrors) -> None:
    if not source.get("reference"):
        causes.required(f"{at}.reference")
    check_choice(source["pullPolicy"], PULL_POLICIES, f"{at}.pullPolicy", causes)


_CHECKS: Final[dict[str, Callable[[dict[str, Any], str, FieldErrors], None]]] = {
    "emptyDir": _check_empty,
    "secret": _check_secret,
    "configMap": _check_config,
    "downwardAPI": _check_pod_fields,
    "projected": _check_projected,
    "ephemeral": _check_ephemeral,
    "image": _check_image,
}
