"""Signs the certificates by which agents identify themselves."""

from __future__ import annotations

from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import NameOID

from decube.kit.certificate_authority import WRONG_TIME_ZONE, LeafRequest, Validity, certify
from decube.kit.certificates import fingerprint_of, read_certificates, read_request
from decube.parts.orchestrator.identity.files import derive
from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.model.node_users import NODE_USER_PREFIX, NODES_GROUP

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.certificate_authority import Authority
_VALID: Final = timedelta(days=90)


class NodeCertificates:
    """The authority of the Kubernetes API, for nodes."""

    def __init__(self, secret: str) -> None:
        self._secret = secret

    @property
    def authority(self) -> bytes:
        """The certificate that agents trust."""
        return self._authority.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def digest(self) -> str:
        """The hash of that certificate, which is part of each token."""
        return fingerprint_of(self._authority.certificate)

    def sign(self, node: str, request: str, now: datetime) -> str:
        """Return a certificate for the key of a request, whose subject is ignored.

        Raises `Refused`.
        """
        try:
            found = read_request(request.encode())
        except ValueError as error:
            raise bad_request(str(error)) from error
        wanted = LeafRequest(
            f"{NODE_USER_PREFIX}{node}", (), server=False, client=True, groups=(NODES_GROUP,)
        )
        validity = Validity(now, _VALID, WRONG_TIME_ZONE)
        return certify(self._authority, wanted, validity, found.public_key()).decode()

    def is_same_node(self, node: str, request: str, previous: str) -> bool:
        """Return whether a request was signed with the key of an earlier certificate of a node."""
        try:
            certificate = read_certificates(previous.encode())[0]
            certificate.verify_directly_issued_by(self._authority.certificate)
            key = read_request(request.encode()).public_key()
        except (InvalidSignature, ValueError, TypeError):
            return False
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        is_node = [name.value for name in names] == [f"{NODE_USER_PREFIX}{node}"]
        return is_node and key == certificate.public_key()

    @cached_property
    def _authority(self) -> Authority:
        return derive(self._secret).signer()
