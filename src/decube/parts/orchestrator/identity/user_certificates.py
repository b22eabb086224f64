"""Signs the certificates of users whose requests an administrator has approved.

The subject of the request is the user and its groups, as in Kubernetes. Nobody becomes a member of
`system:masters` in this way, because such a certificate could not be limited by roles.
"""

from __future__ import annotations

import base64
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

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
_VALID: Final = timedelta(days=365)
_VALID_MIN: Final = timedelta(minutes=10)
_CLIENT_AUTH: Final = "client auth"
_USAGES: Final = frozenset({_CLIENT_AUTH, "digital signature", "key encipherment"})


class UserCertificates:
    """The authority of the Kubernetes API, for users. It is asked for at the first signature."""

    def __init__(self, authority: Callable[[], Authority]) -> None:
        self._authority = authority

    def sign(self, spec: dict[str, Any], now: datetime) -> str:
        """Return the certificate for a request, as in its status. Raises `Invalid`."""
        _check_usages(spec.get("usages") or ())
        found = parse_client_csr(spec["request"])
        names = found.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not names:
            raise Invalid("the certificate request has no common name")
        wanted = LeafRequest(
            str(names[0].value), (), server=False, client=True, groups=requested_groups(found)
        )
        seconds = spec.get("expirationSeconds")
        asked = _VALID if seconds is None else timedelta(seconds=seconds)
        validity = Validity(now, min(max(asked, _VALID_MIN), _VALID))
        signed = certify(self._authority(), wanted, validity, found.public_key())
        return base64.b64encode(signed).decode()


def _check_usages(usages: Sequence[str]) -> None:
    for usage in usages:
        if usage not in _USAGES:
            raise Invalid(f"invalid usage for client certificate: {usage}")
    if _CLIENT_AUTH not in usages:
        raise Invalid(f"missing required usage for client certificate: {_CLIENT_AUTH}")
