"""Warnings about the certificate and the key in a Secret of the type `kubernetes.io/tls`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

if TYPE_CHECKING:
    from collections.abc import Iterator

_PEM_BLOCK: Final = re.compile(
    rb"^-----BEGIN [^:\n]*+\n(?:[^:\n]*+:.*+\n)*+[A-Za-z0-9+/=\s]*+-----END ", re.MULTILINE
)
"""A block with its headers. Go's `pem.Decode` skips one whose content is not base64."""


def tls_key_pair_warnings(certificate_pem: bytes, key_pem: bytes) -> Iterator[str]:
    """Warn if a TLS Secret's private key does not match its certificate, like `tls.X509KeyPair`."""
    for name, pem in (("certificate", certificate_pem), ("key", key_pem)):
        if not _PEM_BLOCK.search(pem):
            yield f"tls: failed to find any PEM data in {name} input"
            return
    try:
        public_key = x509.load_pem_x509_certificate(certificate_pem).public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        yield "x509: malformed certificate"
        return
    try:
        # The key is never used, and validating a large one takes seconds.
        key = load_pem_private_key(key_pem, None, unsafe_skip_rsa_key_validation=True)
    except ValueError, TypeError, UnsupportedAlgorithm:
        yield "tls: failed to parse private key"
        return
    if key.public_key() != public_key:
        yield "tls: private key does not match public key"
