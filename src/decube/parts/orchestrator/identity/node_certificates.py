"""Signs the client certificates of nodes, and of users with an approved CSR."""

from __future__ import annotations

from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import NameOID

from decube.kit.certificate_authority import WRONG_TIME_ZONE, LeafRequest, Validity, certify
from decube.kit.certificates import fingerprint_of, read_certificates, read_request
from decube.parts.orchestrator.identity.files import derive_ca
from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.model.node_users import NODE_USER_PREFIX, NODES_GROUP

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.certificate_authority import Authority
_NODE_VALIDITY: Final = timedelta(days=90)


class NodeCertificateSigner:
    """Signs the client certificates of agents with the cluster's CA."""

    def __init__(self, secret: str) -> None:
        self._secret = secret

    @property
    def ca_pem(self) -> bytes:
        """The CA certificate in PEM."""
        return self._ca.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def ca_fingerprint(self) -> str:
        """The fingerprint of the CA certificate, which is part of each join token."""
        return fingerprint_of(self._ca.certificate)

    def sign(self, node: str, request: str, now: datetime) -> str:
        """Sign the key of a CSR as a node, ignoring the CSR's subject. Raises `StatusError`."""
        try:
            csr = read_request(request.encode())
        except ValueError as error:
            raise bad_request(str(error)) from error
        leaf = LeafRequest(
            f"{NODE_USER_PREFIX}{node}", (), server=False, client=True, groups=(NODES_GROUP,)
        )
        validity = Validity(now, _NODE_VALIDITY, WRONG_TIME_ZONE)
        return certify(self._ca, leaf, validity, csr.public_key()).decode()

    def is_same_node(self, node: str, request: str, previous: str) -> bool:
        """Return whether a CSR has the same key as `previous`, an earlier certificate of a node."""
        try:
            certificate = read_certificates(previous.encode())[0]
            certificate.verify_directly_issued_by(self._ca.certificate)
            key = read_request(request.encode()).public_key()
        except (InvalidSignature, ValueError, TypeError):
            return False
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        is_node = [name.value for name in names] == [f"{NODE_USER_PREFIX}{node}"]
        return is_node and key == certificate.public_key()

    @cached_property
    def _ca(self) -> Authority:
        return derive_ca(self._secret).signer()
