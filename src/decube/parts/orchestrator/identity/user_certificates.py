"""Signs the certificates of users whose requests an administrator has approved.

The subject of the request is the user and its groups, as in Kubernetes. Nobody becomes a member of
`system:masters` in this way, because such a certificate could not be limited by roles.
"""

from __future__ import annotations

import base64
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from cryptography.x509.oid import NameOID

from decube.kit.certificate_authority import LeafRequest, Validity, certify
from decube.kit.errors import Invalid
from decube.parts.orchestrator.validation.certificate_requests import (
    parse_client_csr,
    requested_groups,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from decube.kit.certificate_authority import Authority
    from decube.parts.orchestrator.model.api import CertificateSigningRequestSpec
_USER_VALIDITY_MAX: Final = timedelta(days=365)
_USER_VALIDITY_MIN: Final = timedelta(minutes=10)
_CLIENT_AUTH: Final = "client auth"
_USAGES: Final = frozenset({_CLIENT_AUTH, "digital signature", "key encipherment"})


class UserCertificateSigner:
    """The signer `kubernetes.io/kube-apiserver-client`. The CA is loaded on first use.

    The CSR's subject names the user and the groups. `system:masters` is rejected, because RBAC
    could not restrict such a certificate.
    """

    def __init__(self, load_ca: Callable[[], Authority]) -> None:
        self._load_ca = load_ca

    def sign(self, spec: CertificateSigningRequestSpec, now: datetime) -> str:
        """Sign a CSR, and return the value for `status.certificate`. Raises `Invalid`."""
        _validate_usages(spec.get("usages") or ())
        csr = parse_client_csr(spec["request"])
        names = csr.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not names:
            raise Invalid("the certificate request has no common name")
        leaf = LeafRequest(
            str(names[0].value), (), server=False, client=True, groups=requested_groups(csr)
        )
        seconds = spec.get("expirationSeconds")
        requested = _USER_VALIDITY_MAX if seconds is None else timedelta(seconds=seconds)
        validity = Validity(now, min(max(requested, _USER_VALIDITY_MIN), _USER_VALIDITY_MAX))
        signed = certify(self._load_ca(), leaf, validity, csr.public_key())
        return base64.b64encode(signed).decode()


def _validate_usages(usages: Sequence[str]) -> None:
    for usage in usages:
        if usage not in _USAGES:
            raise Invalid(f"invalid usage for client certificate: {usage}")
    if _CLIENT_AUTH not in usages:
        raise Invalid(f"missing required usage for client certificate: {_CLIENT_AUTH}")
