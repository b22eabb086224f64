"""The rules of ClusterTrustBundles: certificates that pods trust."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cryptography import x509

from decube.parts.orchestrator.model.api import ClusterTrustBundle
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import enumerate_duplicates

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors

_OMITTED: Final = "<value omitted>"


class ClusterTrustBundleStrategy(StatuslessStrategy[ClusterTrustBundle]):
    """The strategy of ClusterTrustBundles, which hold CA certificates for pods to trust."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def validate(self, bundle: ClusterTrustBundle, errors: FieldErrors) -> None:
        """Validate that the name starts with `spec.signerName`, with colons for its slashes."""
        name, signer = bundle["metadata"].get("name", ""), bundle["spec"].get("signerName", "")
        prefix = f"{signer.replace('/', ':')}:" if signer else ""
        if not signer and ":" in name:
            problem = 'ClusterTrustBundle without signer name must not have ":" in its name'
        elif not name.startswith(prefix):
            problem = (
                f"ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
            )
        else:
            problem = formats.subdomain(name.removeprefix(prefix))
        if name and problem:
            errors.invalid("metadata.name", name, problem)

    def validate_create(self, bundle: ClusterTrustBundle, errors: FieldErrors) -> None:
        """Validate the name and the certificates."""
        super().validate_create(bundle, errors)
        if problem := _trust_bundle_error(bundle["spec"].get("trustBundle", "")):
            errors.invalid("spec.trustBundle", _OMITTED, problem)

    def validate_transition(
        self, bundle: ClusterTrustBundle, old: ClusterTrustBundle, errors: FieldErrors
    ) -> None:
        """Validate that the signer is unchanged, and validate the certificates if they changed."""
        signer = bundle["spec"].get("signerName", "")
        if signer != old["spec"].get("signerName", ""):
            errors.invalid("spec.signerName", signer, IMMUTABLE)
        pem = bundle["spec"].get("trustBundle", "")
        if pem != old["spec"].get("trustBundle", "") and (problem := _trust_bundle_error(pem)):
            errors.invalid("spec.trustBundle", _OMITTED, problem)


def _trust_bundle_error(pem: str) -> str:
    """Return the error message for a PEM bundle of CA certificates, "" if it is valid."""
    if "-----BEGIN " not in pem:
        return "at least one trust anchor must be provided"
    try:
        certificates = x509.load_pem_x509_certificates(pem.encode())
    except ValueError:
        return "an entry does not parse as X.509"
    for index, certificate, is_repeated in enumerate_duplicates(certificates):
        if not _is_ca(certificate):
            return f"entry {index} does not have the CA bit set"
        if is_repeated:
            return f"duplicate trust anchor (indices [{certificates.index(certificate)} {index}])"
    return ""


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints)
    except (x509.ExtensionNotFound, ValueError):
        return False
    return constraints.value.ca
