"""The TLS contexts of all clients, which accept the same certificates as Go's `crypto/x509`.

Users have CAs that kubectl and kube-apiserver accept. By default, Python rejects certificates that
lack extensions such as the key usage or the authority key identifier.
"""

from __future__ import annotations

import os
import ssl
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self
from weakref import WeakSet

_SYSTEM_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
_replaced_contexts: Final[WeakSet[ssl.SSLContext]] = WeakSet()


class ReplaceableContext(ssl.SSLContext):
    """A client's context whose CAs and certificate can be replaced. OpenSSL can only add a CA."""

    def __new__(cls, current: ssl.SSLContext) -> Self:  # noqa: ARG004 - for `__init__`
        """Create it without CAs of its own."""
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, current: ssl.SSLContext) -> None:
        self._current = current

    def replace(self, context: ssl.SSLContext) -> None:
        """Use another context for new connections, and keep pools from reusing the earlier ones."""
        _replaced_contexts.add(self._current)
        self._current = context

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:  # noqa: ANN401
        """Start a connection of asyncio."""
        return self._current.wrap_bio(*arguments, **options)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:  # noqa: ANN401
        """Start a blocking connection."""
        return self._current.wrap_socket(*arguments, **options)


def is_replaced(context: ssl.SSLContext) -> bool:
    """Return whether a `ReplaceableContext` has stopped using a context."""
    return context in _replaced_contexts


def client_context(ca_pem: str | None = None, *, ca_file: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the given CAs, or else the system's. Raises `OSError`."""
    # Bundles have comments in any language, but `cadata` must be ASCII.
    ca_data = ca_pem.encode("ascii", "replace").decode() if ca_pem else None
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_data)
    if not (ca_data or ca_file) and _has_bundle_of_its_own():
        for bundle in _SYSTEM_BUNDLES:
            with suppress(OSError):
                context.load_verify_locations(bundle)
                break
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def system_ca_file() -> str | None:
    """Return the bundle of the system's CAs, for TLS clients without Python's `ssl`."""
    default = ssl.get_default_verify_paths().cafile
    candidates = (os.environ.get("SSL_CERT_FILE"), *_SYSTEM_BUNDLES, default)
    files = (path for path in candidates if path and Path(path).is_file())
    return next((path for path in files if Path(path).stat().st_size), None)


def _has_bundle_of_its_own() -> bool:
    """Return whether Python's default lacks the CAs that were added to the machine, as conda's."""
    # The one of python.org for macOS has no CAs at all.
    is_separate = Path(sys.base_prefix, "ssl", "cert.pem").exists() or sys.platform == "darwin"
    return "SSL_CERT_FILE" not in os.environ and is_separate
