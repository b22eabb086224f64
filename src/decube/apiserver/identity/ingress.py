"""The keys behind the certificates of Ingresses, which all servers derive from their secret.

The Ingress CA is a root of its own. No component of the cluster trusts it, so whoever may create
an Ingress gets no certificate that passes for a server, a node or a user.
"""

from __future__ import annotations

import base64
import hashlib
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from decube.apiserver.identity.cluster import bundle_of
from decube.kit.crypto.ca import PemKeyPair, derive_additional_key, derive_additional_root_ca

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

    from decube.apiserver.identity.cluster import ClusterIdentity


class IngressIdentity:
    """The Ingress CA, and the keys of ACME accounts."""

    def __init__(self, identity: ClusterIdentity) -> None:
        self._identity = identity
        self._thumbprint = (("", ""), "")

    @property
    def _secret(self) -> str:
        return self._identity.versions("ingress-ca").active

    @property
    def ca_bundle(self) -> str:
        """The CAs that browsers must trust, in PEM: during a rotation, both."""
        return bundle_of(derive_ingress_ca, self._identity.versions("ingress-ca").trusted)

    @property
    def ca(self) -> PemKeyPair:
        """The CA of private names."""
        return derive_ingress_ca(self._secret)

    def account_key(self, account: str) -> EllipticCurvePrivateKey:
        """Return the key of an ACME account, which is named by the uid of its settings."""
        return derive_additional_key(f"ACME account {account}", self._secret)

    def key_authorization(self, account: str, token: str) -> str:
        """Return the response to an HTTP-01 challenge (RFC 8555, 8.1)."""
        if self._thumbprint[0] != (account, self._secret):
            point = self.account_key(account).public_key().public_numbers()
            x, y = (_base64url(number.to_bytes(32)) for number in (point.x, point.y))
            jwk = msgspec.json.encode({"crv": "P-256", "kty": "EC", "x": x, "y": y})  # RFC 7638
            self._thumbprint = (account, self._secret), _base64url(hashlib.sha256(jwk).digest())
        return f"{token}.{self._thumbprint[1]}"


@cache
def derive_ingress_ca(secret: str) -> PemKeyPair:
    """Derive the CA of private names. The result is cached."""
    return derive_additional_root_ca("DeCube Ingress CA", secret)


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
