"""The key that signs service account tokens, derived from the secret that all servers share.

All servers with the same secret accept each other's tokens. Third parties verify them with the
published JWKS, as for any OpenID issuer.
"""

from __future__ import annotations

import base64
import hashlib
from typing import TYPE_CHECKING, Any, Final

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from joserfc import jwt
from joserfc.jwk import ECKey, RSAKey

from decube.kit.crypto.ca import derive_key

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

    from decube.access.authentication.jwt import Jwt

ISSUER: Final = "https://kubernetes.default.svc.cluster.local"
KEYS_PATH: Final = "/openid/v1/jwks"
_PURPOSE: Final = b"decube service account tokens v1"
_ALGORITHMS_BY_CURVE: Final = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}


class TokenSigningKey:
    """Signs the service account tokens of an issuer, and verifies their signatures.

    `audiences` identify the API server, like `--api-audiences`, and are a token's default `aud`.
    """

    def __init__(
        self, key: PrivateKeyTypes, issuer: str = ISSUER, audiences: Sequence[str] = ()
    ) -> None:
        """Raise `ValueError` if Kubernetes does not sign with this type of key."""
        self.issuer = issuer
        self.audiences = tuple(audiences) or (issuer,)
        self._algorithm = _signing_algorithm(key)
        public = key.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        digest = hashlib.sha256(public).digest()
        self.id = base64.urlsafe_b64encode(digest).decode().rstrip("=")
        private = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        key_type = RSAKey if isinstance(key, rsa.RSAPrivateKey) else ECKey
        self._key: RSAKey | ECKey = key_type.import_key(
            private, {"use": "sig", "kid": self.id, "alg": self._algorithm}
        )
        self._trusted = {self.id: self._key}
        self.is_rotated = False
        """Whether tokens of another key may be the cluster's own."""

    def use(self, keys: Sequence[TokenSigningKey]) -> None:
        """Sign with the first of these keys from now on, and accept the tokens of all of them."""
        self._trusted = {key.id: key._key for key in keys}  # noqa: SLF001 - the same class
        self.id, self._key, self.is_rotated = keys[0].id, self._trusted[keys[0].id], True

    def trusts(self, key_id: str) -> bool:
        """Return whether tokens of the key with this id are accepted."""
        return key_id in self._trusted

    def sign(self, claims: dict[str, Any]) -> str:
        """Return a signed JWT with these claims."""
        header = {"alg": self._algorithm, "kid": self.id}
        return jwt.encode(header, claims, self._key, [self._algorithm])

    def is_token_signature_valid(self, token: Jwt) -> bool:
        """Return whether a token has a valid signature by a trusted key."""
        return self.trusts(token.key_id) and token.is_signed_by(self._trusted[token.key_id])

    def public_jwks(self) -> dict[str, Any]:
        """Return the public keys as a JWKS."""
        return {"keys": [key.as_dict(private=False) for key in self._trusted.values()]}

    def openid_configuration(self, address: str) -> dict[str, Any]:
        """Return the OpenID discovery document, for the API at `address`."""
        return {
            "issuer": self.issuer,
            "jwks_uri": f"https://{address}{KEYS_PATH}",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": [self._algorithm],
        }


def derive_token_signing_key(secret: str) -> TokenSigningKey:
    """Derive the key that signs service account tokens from the secret that the servers share."""
    return TokenSigningKey(derive_key(_PURPOSE, secret))


def _signing_algorithm(key: PrivateKeyTypes) -> str:
    if isinstance(key, rsa.RSAPrivateKey):
        return "RS256"
    if isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in _ALGORITHMS_BY_CURVE:
        return _ALGORITHMS_BY_CURVE[key.curve.name]
    raise ValueError("it is neither an RSA key nor an ECDSA key on P-256, P-384 or P-521")
