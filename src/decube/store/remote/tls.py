"""Certificates for the connections to etcd, read again for each new connection.

Certificates are renewed while the process runs. A new connection must use the files as they are
then: after the old certificate has expired, etcd rejects it.
"""

from __future__ import annotations

import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from decube import _native
from decube.kit.crypto.pem import read_pem
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import FileSignature, file_signature

if TYPE_CHECKING:
    from decube.store.remote.options import TlsOptions

_log = logging.getLogger("decube.store")
"""Not structlog's, which would write to the stdout of commands and of users' programs."""


class ConnectionCertificates:
    """The CA and the client certificate for new connections."""

    def __init__(self, options: TlsOptions) -> None:
        """Read the files. Raises `Invalid` with the field of the file that cannot be used."""
        self._files = {"ca_file": options.ca_file or _default_ca_file()}
        if options.cert_file is not None and options.key_file is not None:
            self._files |= {"cert_file": options.cert_file, "key_file": options.key_file}
        self._signature = self._stat_files()
        self._connector = self._load_connector()

    def current_connector(self) -> _native.TlsConnector:
        """Return a connector for the files as they are now.

        Files that cannot be used, for example a pair that is half written, leave the previous one
        in use. The next call tries again.
        """
        signature = self._stat_files()
        if signature != self._signature:
            with suppress(Invalid):
                self._connector = self._load_connector()
                self._signature = signature
        return self._connector

    def _stat_files(self) -> tuple[FileSignature, ...]:
        return tuple(map(file_signature, self._files.values()))

    def _load_connector(self) -> _native.TlsConnector:
        pem = {field: _read_pem_file(field, path) for field, path in self._files.items()}
        pair = (pem["cert_file"], pem["key_file"]) if "key_file" in pem else None
        try:
            return _native.TlsConnector(pem["ca_file"], pair)
        except _native.StoreError as error:
            _, reason, attributes = error.args
            field = str(attributes["field"])
            message = f"cannot use {field} {self._files[field]}: {reason}"
            raise Invalid(message, field=field) from None


def _default_ca_file() -> Path:
    """Return the CAs that gRPC's standard variable names, or else the system's or Mozilla's."""
    from decube.kit.crypto.trust import system_ca_file  # noqa: PLC0415 - imports ssl

    path = os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH") or system_ca_file()
    if path is None:
        import certifi  # noqa: PLC0415 - rarely needed

        path = certifi.where()
        _log.warning("this machine has no CAs, so Mozilla's verify etcd: set ca_file to choose")
    return Path(path)


def _read_pem_file(field: str, path: Path) -> bytes:
    try:
        return read_pem(path)
    except OSError as error:
        raise Invalid(f"cannot read {field} {path}: {system_reason(error)}", field=field) from error
