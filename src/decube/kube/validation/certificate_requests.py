"""Validation of a CertificateSigningRequest's spec, its PKCS #10 request and its certificate."""

from __future__ import annotations

import base64
import re
from typing import TYPE_CHECKING, Final

from cryptography.x509 import InvalidVersion, load_pem_x509_certificates, load_pem_x509_csr
from cryptography.x509.oid import NameOID

from decube.access.users import ADMINISTRATORS
from decube.kit.crypto.certificates import read_csr
from decube.kit.errors import Invalid
from decube.kube.validation.signers import validate_signer_name
from decube.kube.validation.values import enumerate_with_duplicate_flag

if TYPE_CHECKING:
    from cryptography.x509 import CertificateSigningRequest

    from decube.kube.api import CertificateSigningRequestSpec
    from decube.kube.field_errors import FieldErrorList

CLIENT_SIGNER: Final = "kubernetes.io/kube-apiserver-client"
_LEGACY_SIGNER: Final = "kubernetes.io/legacy-unknown"
_LIFETIME_S_MIN: Final = 600
_PEM_LABEL: Final = re.compile(rb"^-----BEGIN ([ -~]{0,64})-----", re.MULTILINE)
_USAGES: Final = frozenset(
    {
        "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign",
        "data encipherment", "decipher only", "digital signature", "email protection",
        "encipher only", "ipsec end system", "ipsec tunnel", "ipsec user", "key agreement",
        "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
        "server auth", "signing", "timestamping",
    }
)  # fmt: skip


def validate_csr_spec(spec: CertificateSigningRequestSpec, errors: FieldErrorList) -> None:
    """Validate the request, the signer, the usages and the lifetime of a new CSR."""
    signer, request = spec["signerName"], spec["request"] or ""
    if signer == CLIENT_SIGNER:
        try:
            parse_and_validate_client_csr(request)
        except Invalid as error:
            errors.forbidden("spec.request", error.message)
    elif problem := _csr_parse_error(base64.b64decode(request)):
        errors.invalid("spec.request", request or None, problem)
    if signer == _LEGACY_SIGNER:
        detail = "the legacy signerName is not allowed via this API version"
        errors.invalid("spec.signerName", signer, detail)
    validate_signer_name(signer, "spec.signerName", errors)
    if not spec.get("usages"):
        errors.required("spec.usages")
    for index, usage, is_repeated in enumerate_with_duplicate_flag(spec.get("usages", ())):
        if usage not in _USAGES:
            errors.unsupported(f"spec.usages[{index}]", usage, _USAGES)
        if is_repeated:
            errors.duplicate(f"spec.usages[{index}]", usage)
    if (lifetime_s := spec.get("expirationSeconds", _LIFETIME_S_MIN)) < _LIFETIME_S_MIN:
        detail = f"may not specify a duration less than {_LIFETIME_S_MIN} seconds (10 minutes)"
        errors.invalid("spec.expirationSeconds", lifetime_s, detail)


def _csr_parse_error(pem: bytes) -> str:
    """Return why a PEM CSR cannot be parsed, or "". Key types are left to the signer to check."""
    try:
        load_pem_x509_csr(pem)
    except ValueError, InvalidVersion:
        return "PEM block type must be CERTIFICATE REQUEST"
    return ""


def common_names_in_csr(encoded: str) -> list[str]:
    """Return the common names in the subject of a `spec.request`; none if it is malformed."""
    try:
        subject = load_pem_x509_csr(base64.b64decode(encoded)).subject
    except ValueError, TypeError, InvalidVersion:
        return []
    return [str(name.value) for name in subject.get_attributes_for_oid(NameOID.COMMON_NAME)]


def csr_status_certificate_error(encoded: str) -> str:
    """Return why a `status.certificate` is not a chain of PEM certificates, or ""."""
    pem = base64.b64decode(encoded)
    labels = _PEM_LABEL.findall(pem)
    if not labels:
        return "must contain at least one CERTIFICATE PEM block"
    for label in labels:
        if label != b"CERTIFICATE":
            return f'only CERTIFICATE PEM blocks are allowed, found "{label.decode()}"'
    try:
        load_pem_x509_certificates(pem)
    except ValueError, InvalidVersion:
        return "x509: malformed certificate"
    return ""


def parse_and_validate_client_csr(encoded: str) -> CertificateSigningRequest:
    """Parse the `spec.request` of a CSR for a client certificate.

    Raises `Invalid` if it is malformed or asks for the group `system:masters`.
    """
    try:
        request = read_csr(base64.b64decode(encoded))
    except ValueError as error:
        raise Invalid(str(error)) from error
    if ADMINISTRATORS in user_groups_in_csr(request):
        raise Invalid(f"use of {CLIENT_SIGNER} signer with {ADMINISTRATORS} group is not allowed")
    return request


def user_groups_in_csr(request: CertificateSigningRequest) -> list[str]:
    """Return the user groups that a certificate request asks for: its subject's organizations."""
    organizations = request.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    return [str(organization.value) for organization in organizations]
