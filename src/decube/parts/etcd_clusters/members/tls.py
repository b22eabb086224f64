"""The TLS of a manager's own connections. Renewed files are used for the next connection."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

from decube.kit.errors import Invalid, system_reason
from decube.kit.pem_files import client_context, load_pair

if TYPE_CHECKING:
    from pathlib import Path


class ClientTls:
    """The CA and client certificate for connecting to etcd. Reloads them when the files change."""

    def __init__(self, ca_file: Path | None, cert_file: Path | None, key_file: Path | None) -> None:
        self.ca_file = ca_file
        self.cert_file, self.key_file = cert_file, key_file
        self._mtimes: tuple[int, ...] = ()
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for a new connection. Raises `Invalid` without usable files."""
        try:
            files = (self.ca_file, self.cert_file, self.key_file)
            mtimes = tuple(path.stat().st_mtime_ns for path in files if path is not None)
            if self._context is None or mtimes != self._mtimes:
                self._context, self._mtimes = self._read(), mtimes
        except (OSError, ssl.SSLError) as error:
            if self._context is None:
                reason = system_reason(error)
                raise Invalid(f"the certificates for etcd cannot be used: {reason}") from error
        return self._context

    def _read(self) -> ssl.SSLContext:
        context = client_context(self.ca_file)
        if self.cert_file is not None:
            load_pair(context, self.cert_file, self.key_file)
        return context
