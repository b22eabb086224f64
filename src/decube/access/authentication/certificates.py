"""Authenticates client certificates, as Kubernetes does: the CN is the user, each O a group.

The TLS library has verified the certificate at the handshake; connections last, so each request
checks its expiry again. Certificates come from the operator's own CA, which may therefore name any
user and group, including those that begin with `system:`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.x509.oid import NameOID

from decube.access.users import NODE_PREFIX, User, groups_of_user, user_name_error
from decube.kit.crypto.certificates import certificate_info, generation_of, subject_of
from decube.kit.errors import Unauthenticated
from decube.kit.working_set import WorkingSetCache

if TYPE_CHECKING:
    from cryptography.x509 import Name

_UNREADABLE: Final = (
    ValueError,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


class CertificateUsers:
    """Caches the user of each client certificate."""

    def __init__(self) -> None:
        self._users: WorkingSetCache[bytes, User] = WorkingSetCache()

    def user_of(self, certificate: bytes) -> User:
        """Return the user of a certificate in DER, expired or not. Raises `Unauthenticated`."""
        user = self._users.get(certificate)
        if user is None:
            user = self._users[certificate] = _parse_certificate_user(certificate)
        return user


def _parse_certificate_user(der: bytes) -> User:
    try:
        certificate = x509.load_der_x509_certificate(der)
        info = certificate_info(certificate)
        subject = subject_of(certificate)
        names = _attribute_values(subject, NameOID.COMMON_NAME)
        groups = _attribute_values(subject, NameOID.ORGANIZATION_NAME)
    except _UNREADABLE as error:
        raise Unauthenticated("the client certificate cannot be read") from error
    if not info.allows_client_auth:
        raise Unauthenticated(
            "the client certificate is not for clients: issue one with clientAuth"
        )
    if len(names) != 1:
        issue = "no common name (CN)" if not names else "more than one common name (CN)"
        raise Unauthenticated(f"the client certificate has {issue}: its CN has to name the user")
    for kind, name in (("CN", names[0]), *(("O", group) for group in groups)):
        if problem := user_name_error(name):
            raise Unauthenticated(f"the {kind} of the client certificate {problem}")
    return User(
        name=names[0],
        groups=groups_of_user(groups),
        method="certificate",
        credential=f"sha256:{info.fingerprint}",
        expires_at_s=info.not_after.timestamp(),
        # A node can renew its certificate, so its age proves nothing.
        generation=generation_of(certificate)
        if names[0].startswith(NODE_PREFIX)
        else int(info.not_before.timestamp()),
    )


def _attribute_values(subject: Name, attribute: x509.ObjectIdentifier) -> list[str]:
    """Return the values of a subject attribute. Raises `ValueError` if one is not a string."""
    values = [entry.value for entry in subject.get_attributes_for_oid(attribute)]
    strings = [value for value in values if isinstance(value, str)]
    if len(strings) != len(values):
        raise ValueError("an attribute is not text")
    return strings
