"""Signs the certificates of nodes, and those of users with an approved CSR."""

from __future__ import annotations

import base64
from contextlib import suppress
from datetime import datetime, timedelta
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import TYPE_CHECKING, Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import NameOID

from decube.apiserver.identity.cluster import (
    ca_fingerprint_of,
    derive_cluster_ca,
    derive_kubelet_ca,
)
from decube.apiserver.identity.ledger import credential_id
from decube.kit.crypto.ca import WRONG_TIME_ZONE, LeafRequest, Validity, sign_public_key
from decube.kit.crypto.certificates import (
    generation_of,
    read_certificates,
    read_csr,
)
from decube.kit.errors import Invalid
from decube.kube.errors import bad_request
from decube.kube.node_users import NODE_USER_PREFIX, NODES_GROUP
from decube.kube.validation.certificate_requests import (
    parse_and_validate_client_csr,
    user_groups_in_csr,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.kit.crypto.ca import CertificateAuthority
    from decube.kube.api import CertificateSigningRequestSpec

_LOCAL_OR_MAPPED_CIDRS: Final = ("0.0.0.0/8", "127.0.0.0/8", "::/8")
"""Addresses that lead to the client's own machine, or that Go reads as an IPv4 address."""
_NODE_VALIDITY: Final = timedelta(days=90)
_USER_VALIDITY_MAX: Final = timedelta(days=365)
_USER_VALIDITY_MIN: Final = timedelta(minutes=10)
_CLIENT_AUTH: Final = "client auth"
_USAGES: Final = frozenset({_CLIENT_AUTH, "digital signature", "key encipherment"})


class NodeCertificateSigner:
    """Signs the client and serving certificates of kubelets (node agents).

    Serving certificates have a separate CA: a node can claim any address, so with the cluster CA it
    could impersonate an API server to every client. Pods trust both CAs, so a serving certificate
    never includes a name or address of the Service `kubernetes`.
    """

    def __init__(
        self, identity: ClusterIdentity, has_seen: Callable[[str], bool] = lambda _: False
    ) -> None:
        """`has_seen` says whether a server has accepted the certificate with an id."""
        self.identity = identity
        self._has_seen = has_seen

    @property
    def ca_pem(self) -> bytes:
        """The cluster's CA certificate in PEM."""
        return derive_cluster_ca(self.identity.versions("ca").active).certificate

    @property
    def kubelet_ca_pem(self) -> bytes:
        """The certificates of the CAs of kubelet serving certificates, in PEM."""
        return self.identity.kubelet_ca_bundle.encode()

    @property
    def ca_fingerprint(self) -> str:
        """The fingerprint of the CA certificate, which is part of each join token."""
        return ca_fingerprint_of(derive_cluster_ca(self.identity.versions("ca").active))

    def sign(self, node: str, request: str, now: datetime, generation: int = 0) -> str:
        """Issue a node's client certificate for the key of a CSR. Raises `StatusError`."""
        leaf = LeafRequest(
            f"{NODE_USER_PREFIX}{node}",
            (),
            server=False,
            client=True,
            groups=(NODES_GROUP,),
            generation=generation,
        )
        return _sign_node_csr(self._certificate_authority, leaf, request, now)

    def sign_kubelet_serving_csr(
        self,
        node: str,
        request: str,
        addresses: Sequence[IPv4Address | IPv6Address],
        service_cidrs: Sequence[str],
        now: datetime,
    ) -> str:
        """Issue the certificate of a node's kubelet API. Raises `StatusError`.

        Omits loopback addresses and those in `service_cidrs` without an error: a node with no other
        address can still serve clients that skip TLS verification.
        """
        excluded = (*_LOCAL_OR_MAPPED_CIDRS, *service_cidrs)
        hosts = [str(address) for address in addresses if not _is_in_any_cidr(address, excluded)]
        leaf = LeafRequest(
            f"{NODE_USER_PREFIX}{node}", hosts, server=True, client=False, groups=(NODES_GROUP,)
        )
        ca = derive_kubelet_ca(self.identity.versions("ca").active)
        return _sign_node_csr(ca.signer(), leaf, request, now)

    def csr_key_matches_certificate(
        self, node: str, request: str, previous: str, generation: int = 0
    ) -> bool:
        """Return whether a CSR has the same key as `previous`, an earlier certificate of a node.

        One of an earlier generation is that of a retired machine, and proves nothing.
        One of an earlier CA could be forged, so it counts only if it was in use.
        """
        try:
            certificate = read_certificates(previous.encode())[0]
            der = certificate.public_bytes(serialization.Encoding.DER)
            if not self._has_seen(credential_id(der)):
                certificate.verify_directly_issued_by(self._certificate_authority.certificate)
            key = read_csr(request.encode()).public_key()
        except InvalidSignature, ValueError, TypeError:
            return False
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        is_node = [name.value for name in names] == [f"{NODE_USER_PREFIX}{node}"]
        is_current = generation_of(certificate) >= generation
        return is_node and is_current and key == certificate.public_key()

    @property
    def _certificate_authority(self) -> CertificateAuthority:
        return self.identity.client_ca.signer()


def _is_in_any_cidr(address: IPv4Address | IPv6Address, cidrs: Sequence[str]) -> bool:
    for cidr in cidrs:
        with suppress(ValueError):  # Earlier releases stored ServiceCIDRs without validation.
            if address in ip_network(cidr, strict=False):
                return True
    return False


def _sign_node_csr(ca: CertificateAuthority, leaf: LeafRequest, request: str, now: datetime) -> str:
    try:
        csr = read_csr(request.encode())
    except ValueError as error:
        raise bad_request(str(error)) from error
    validity = Validity(now, _NODE_VALIDITY, WRONG_TIME_ZONE)
    return sign_public_key(ca, leaf, validity, csr.public_key()).decode()


class UserCertificateSigner:
    """Signs users' client certificates, as the signer `kubernetes.io/kube-apiserver-client`.

    Takes the user and groups from the CSR's subject. Rejects the group `system:masters`, which RBAC
    cannot restrict.
    """

    def __init__(self, load_ca: Callable[[], CertificateAuthority]) -> None:
        self._load_ca = load_ca

    def sign(self, spec: CertificateSigningRequestSpec, now: datetime) -> str:
        """Sign a CSR, and return the value for `status.certificate`. Raises `Invalid`."""
        _validate_client_key_usages(spec.get("usages") or ())
        csr = parse_and_validate_client_csr(spec["request"])
        names = csr.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not names:
            raise Invalid("the certificate request has no common name")
        leaf = LeafRequest(
            str(names[0].value), (), server=False, client=True, groups=user_groups_in_csr(csr)
        )
        seconds = spec.get("expirationSeconds")
        requested = _USER_VALIDITY_MAX if seconds is None else timedelta(seconds=seconds)
        validity = Validity(now, min(max(requested, _USER_VALIDITY_MIN), _USER_VALIDITY_MAX))
        signed = sign_public_key(self._load_ca(), leaf, validity, csr.public_key())
        return base64.b64encode(signed).decode()


def _validate_client_key_usages(usages: Sequence[str]) -> None:
    for usage in usages:
        if usage not in _USAGES:
            raise Invalid(f"invalid usage for client certificate: {usage}")
    if _CLIENT_AUTH not in usages:
        raise Invalid(f"missing required usage for client certificate: {_CLIENT_AUTH}")
