"""The rules of ClusterTrustBundles: certificates that pods trust."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cryptography import x509

from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.duplicates import with_repeats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_OMITTED: Final = "<value omitted>"


class ClusterTrustBundles(Data):
    """A bundle of a signer has the name `SIGNER:NAME`, with colons for the slashes in SIGNER."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the name."""
        name, signer = item["metadata"].get("name", ""), item["spec"].get("signerName", "")
        start = f"{signer.replace('/', ':')}:" if signer else ""
        if not signer and ":" in name:
            fault = 'ClusterTrustBundle without signer name must not have ":" in its name'
        elif not name.startswith(start):
            fault = f"ClusterTrustBundle for signerName {signer} must be named with prefix {start}"
        else:
            fault = formats.subdomain(name.removeprefix(start))
        if name and fault:
            causes.invalid("metadata.name", name, fault)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check the certificates too."""
        super().validate_create(item, causes)
        if fault := _fault(item["spec"].get("trustBundle", "")):
            causes.invalid("spec.trustBundle", _OMITTED, fault)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check new certificates. Stored ones stay valid."""
        signer = item["spec"].get("signerName", "")
        if signer != before["spec"].get("signerName", ""):
            causes.invalid("spec.signerName", signer, "field is immutable")
        bundle = item["spec"].get("trustBundle", "")
        if bundle != before["spec"].get("trustBundle", "") and (fault := _fault(bundle)):
            causes.invalid("spec.trustBundle", _OMITTED, fault)


def _fault(bundle: str) -> str:
    """Return what is wrong with certificates."""
    if "-----BEGIN " not in bundle:
        return "at least one trust anchor must be provided"
    try:
        certificates = x509.load_pem_x509_certificates(bundle.encode())
    except ValueError:
        return "an entry does not parse as X.509"
    for number, certificate, is_repeated in with_repeats(certificates):
        if not _is_authority(certificate):
            return f"entry {number} does not have the CA bit set"
        if is_repeated:
            return f"duplicate trust anchor (indices [{certificates.index(certificate)} {number}])"
    return ""


def _is_authority(certificate: x509.Certificate) -> bool:
    try:
        found = certificate.extensions.get_extension_for_class(x509.BasicConstraints)
    except (x509.ExtensionNotFound, ValueError):
        return False
    return found.value.ca
