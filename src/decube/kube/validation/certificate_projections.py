"""Validates the sources `clusterTrustBundle` and `podCertificate` of projected volumes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.signers import (
    POD_CERTIFICATE_LIFETIME_S_MIN,
    pod_certificate_lifetime_s_max,
    trust_bundle_name_error,
    validate_pod_certificate_annotations,
    validate_signer_name,
)
from decube.kube.validation.values import validate_volume_file_path

if TYPE_CHECKING:
    from decube.kube.api import (
        ClusterTrustBundleProjection,
        PodCertificateProjection,
        VolumeProjection,
    )
    from decube.kube.field_errors import FieldErrorList

_KEY_TYPES: Final = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
_PATH_FIELDS: Final = ("credentialBundlePath", "keyPath", "certificateChainPath")


def validate_certificate_projection(
    projection: VolumeProjection, path: str, errors: FieldErrorList
) -> list[str]:
    """Validate a `clusterTrustBundle` or `podCertificate` projection; return its file paths."""
    files: list[str] = []
    if (bundle := projection.get("clusterTrustBundle")) is not None:
        _validate_trust_bundle_projection(bundle, f"{path}.clusterTrustBundle", errors)
        files.append(bundle["path"])
    if (certificate := projection.get("podCertificate")) is not None:
        _validate_pod_certificate_projection(certificate, f"{path}.podCertificate", errors)
        files += (certificate[field] for field in _PATH_FIELDS if field in certificate)
    return files


def _validate_trust_bundle_projection(
    source: ClusterTrustBundleProjection, path: str, errors: FieldErrorList
) -> None:
    name, signer, selector = (
        source.get("name"),
        source.get("signerName"),
        source.get("labelSelector"),
    )
    if name is not None and signer is not None:
        errors.invalid(path, source, "only one of name and signerName may be used")
    elif name is not None:
        if not name:
            errors.required(f"{path}.name", "must be a valid object name")
        if problem := trust_bundle_name_error(name, name.rpartition(":")[0].replace(":", "/")):
            errors.invalid(f"{path}.name", name, f"not a valid clustertrustbundlename: {problem}")
        if selector is not None:
            detail = "labelSelector must be unset if name is specified"
            errors.invalid(f"{path}.labelSelector", selector, detail)
    elif signer is not None:
        if not signer:
            errors.required(f"{path}.signerName", "must be a valid signer name")
        validate_signer_name(signer, f"{path}.signerName", errors)
        validate_label_selector(selector, f"{path}.labelSelector", errors)
    else:
        errors.required(path, "either name or signerName must be specified")
    if not source["path"]:
        errors.required(f"{path}.path")
    validate_volume_file_path(source["path"], f"{path}.path", errors)


def _validate_pod_certificate_projection(
    source: PodCertificateProjection, path: str, errors: FieldErrorList
) -> None:
    signer, key_type = source.get("signerName", ""), source.get("keyType", "")
    validate_signer_name(signer, f"{path}.signerName", errors)
    validate_pod_certificate_annotations(
        source.get("userAnnotations", {}), f"{path}.userAnnotations", errors
    )
    if key_type not in _KEY_TYPES:
        errors.unsupported(f"{path}.keyType", key_type, _KEY_TYPES)
    lowest_s, highest_s = POD_CERTIFICATE_LIFETIME_S_MIN, pod_certificate_lifetime_s_max(signer)
    if not lowest_s <= (lifetime_s := source.get("maxExpirationSeconds", lowest_s)) <= highest_s:
        bound = f">= {lowest_s}" if lifetime_s < lowest_s else f"<= {highest_s}"
        detail = f"if provided, maxExpirationSeconds must be {bound}"
        errors.invalid(f"{path}.maxExpirationSeconds", lifetime_s, detail)
    for field in _PATH_FIELDS:
        if field in source:
            validate_volume_file_path(source[field], f"{path}.{field}", errors)
    if source.keys().isdisjoint(_PATH_FIELDS):
        detail = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath"
        errors.required(path, detail)
