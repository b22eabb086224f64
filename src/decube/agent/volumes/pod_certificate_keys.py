"""Generates the private key of a `podCertificate` source.

An agent imports this module only for such a source, because the library needs much memory.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from decube.agent.references import PodConfigError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

_KEY_GENERATORS: Final[Mapping[str, Callable[[], CertificateIssuerPrivateKeyTypes]]] = {
    "RSA3072": lambda: rsa.generate_private_key(65537, 3072),
    "RSA4096": lambda: rsa.generate_private_key(65537, 4096),
    "ECDSAP256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ECDSAP384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ECDSAP521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "ED25519": ed25519.Ed25519PrivateKey.generate,
}


def generate_key_and_stub_csr(key_type: str) -> tuple[bytes, str]:
    """Return a new key as PKCS#8 PEM, and its `stubPKCS10Request`. Raises `PodConfigError`."""
    if key_type not in _KEY_GENERATORS:
        raise PodConfigError(f'this node does not support the keyType "{key_type}"')
    key = _KEY_GENERATORS[key_type]()
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, digest)
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return pem, base64.b64encode(request.public_bytes(Encoding.DER)).decode()
