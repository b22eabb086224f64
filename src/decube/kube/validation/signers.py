"""Validation of signer names, ClusterTrustBundle names and pod certificate parameters."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.validation import formats

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.field_errors import FieldErrorList

POD_CERTIFICATE_LIFETIME_S_MIN: Final = 3600
_DAY_S: Final = 24 * 3600
_SIGNER_NAME_MAX: Final = 2 * formats.SUBDOMAIN_MAX + formats.LABEL_MAX + 2
_ANNOTATIONS_BYTES_MAX: Final = 256 * 1024


def validate_signer_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate a name such as `example.com/signer`, like `ValidateSignerName`."""
    if not name:
        errors.required(path)
        return
    if name.count("/") != 1:
        detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'"
        errors.invalid(path, name, detail)
        return
    domain, _, signer = name.partition("/")
    if len(domain) > formats.SUBDOMAIN_MAX:
        errors.too_long(path, formats.SUBDOMAIN_MAX)
    for segment, label_error in ((domain, formats.dns_label_error), (signer, formats.subdomain)):
        if (label := next(filter(label_error, segment.split(".")), None)) is not None:
            errors.invalid(path, segment, f'validating label "{label}": {label_error(label)}')
    if "." not in domain:
        detail = "should be a domain with at least two segments separated by dots"
        errors.invalid(path, domain, detail)
    if len(name) > _SIGNER_NAME_MAX:
        errors.too_long(path, _SIGNER_NAME_MAX)


def trust_bundle_name_error(name: str, signer: str) -> str:
    """Return why a ClusterTrustBundle's name is invalid for its `signerName`, or ""."""
    prefix = f"{signer.replace('/', ':')}:" if signer else ""
    if not signer and ":" in name:
        return 'ClusterTrustBundle without signer name must not have ":" in its name'
    if not name.startswith(prefix):
        return f"ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
    return formats.subdomain(name.removeprefix(prefix))


def pod_certificate_lifetime_s_max(signer: str) -> int:
    """Return a signer's highest `maxExpirationSeconds`: a day for kubernetes.io, else 91 days."""
    domain = signer.partition("/")[0]
    return _DAY_S if f".{domain}".endswith(".kubernetes.io") else 91 * _DAY_S


def validate_pod_certificate_annotations(
    annotations: Mapping[str, str], path: str, errors: FieldErrorList
) -> None:
    """Validate the annotations that a pod passes to its signer, like `ValidateUserAnnotations`."""
    for key in map(str.lower, annotations):
        if problem := formats.qualified_name_error(key):
            errors.invalid(path, key, problem)
        elif "/" not in key:
            errors.invalid(path, key, 'must be a domain-prefixed key (such as "acme.io/foo")')
    size = sum(len(key.encode()) + len(value.encode()) for key, value in annotations.items())
    if size > _ANNOTATIONS_BYTES_MAX:
        errors.too_long(path, _ANNOTATIONS_BYTES_MAX)
