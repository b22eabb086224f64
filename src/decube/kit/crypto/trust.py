"""The TLS contexts of all clients, which accept the same certificates as Go's `crypto/x509`.

Users have CAs that kubectl and kube-apiserver accept. Python's defaults differ by version: 3.13
rejects certificates that lack extensions such as the key usage or the authority key identifier, and
earlier versions trust only self-signed certificates of a bundle.
"""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def client_context(ca_pem: str | None = None, *, ca_file: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the given CAs, or else the system's. Raises `OSError`."""
    # Bundles have comments in any language, but `cadata` must be ASCII.
    ca_data = ca_pem.encode("ascii", "replace").decode() if ca_pem else None
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_data)
    return verifying_like_go(context)


def verifying_like_go(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a context accept what Go accepts, and return it."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
