"""The TLS certificate of a listener, with its private key and the CAs of its clients.

Each handshake uses the current `material`. Changed files are read and validated completely before
they replace it, so an invalid pair on disk does not affect a listener that has a valid one. One
task calls `refresh`; listeners read `material` from any thread.
"""

from __future__ import annotations

import threading
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from decube import _native
from decube.kit.crypto.certificates import (
    certificate_info,
    key_matches,
    read_certificates,
    read_private_key,
)
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import FileSignature, file_signature
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube._native_http import TlsMaterial
    from decube.config.listeners import ClientAuth, ConfiguredFile, ListenerTls
    from decube.kit.crypto.certificates import CertificateInfo

_ZERO: Final = timedelta(0)

# Inode, size and modification time of each file, which show that it changed.
Signature = tuple[FileSignature, ...]


@dataclass(frozen=True, slots=True)
class LoadedCertificate:
    """A validated certificate chain with its private key, and the CAs of clients.

    `not_after` is when the first certificate of the chain expires, and `ca_not_after` the first CA.
    """

    certificate_pem: bytes
    private_key_pem: bytes
    ca_pem: bytes | None
    leaf: CertificateInfo
    not_after: datetime
    ca_not_after: datetime | None


class ServerCertificate:
    """The certificate that a listener currently uses."""

    def __init__(self, tls: ListenerTls, now: datetime) -> None:
        """Read the files. Raises `Invalid`, which names the setting of the wrong file."""
        self.tls = tls
        self._loaded_signature = self._stat_certificate_files()
        self.material = load_certificate(tls, now)
        self._pending_signature: Signature | None = None
        self._rejection: tuple[Signature, str] | None = None
        self._more_cas_pem = b""
        self._lock = threading.Lock()
        self._http_tls: _native.HttpTls | None = None

    def http_tls(self) -> _native.HttpTls:
        """Return the certificate for HTTP and gRPC, which follows reloads. Raises `Invalid`."""
        with self._lock, self._unsupported_key_as_invalid():
            if self._http_tls is None:
                self._http_tls = _native.HttpTls.open(self._to_der(self.material))
            return self._http_tls

    def trust_clients_of(self, ca_pem: bytes) -> None:
        """Let HTTP listeners accept the clients of another CA. Call it before they start."""
        self._more_cas_pem += b"\n" + ca_pem

    @property
    def client_auth(self) -> ClientAuth:
        """Whether clients need a certificate."""
        return self.tls.client_auth

    def refresh(self, now: datetime) -> bool:
        """Reload the files if they have changed, and return whether they were reloaded.

        A change counts when two calls see it, because the two files of a pair are written one after
        the other. Raises `Invalid` once for each invalid state of the files. Rejected files are
        tried again, because time or new permissions can make them valid.
        """
        signature = self._stat_certificate_files()
        if signature == self._loaded_signature:
            self._pending_signature = None
            return False
        if signature != self._pending_signature:
            self._pending_signature = signature
            return False
        try:
            self.reload(now)
        except Invalid as error:
            if self._rejection == (signature, error.message):
                return False
            self._rejection = signature, error.message
            raise
        return True

    def reload(self, now: datetime) -> None:
        """Reload the files immediately, when both are known to be complete. Raises `Invalid`."""
        signature = self._stat_certificate_files()
        material = load_certificate(self.tls, now)
        with self._lock, self._unsupported_key_as_invalid():
            if self._http_tls is not None:
                self._http_tls.replace(self._to_der(material))
            self.material, self._loaded_signature = material, signature

    def _to_der(self, material: LoadedCertificate) -> TlsMaterial:
        key = read_private_key(material.private_key_pem)
        return (
            _certificates_to_der(material.certificate_pem),
            key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()),
            _certificates_to_der(material.ca_pem + self._more_cas_pem) if material.ca_pem else [],
            self.client_auth,
        )

    @contextmanager
    def _unsupported_key_as_invalid(self) -> Iterator[None]:
        try:
            yield
        except ValueError as error:
            raise _invalid_file_error(self.tls.private_key, str(error)) from error

    def _stat_certificate_files(self) -> Signature:
        return tuple(file_signature(file.path) for file in _certificate_paths(self.tls))


def load_certificate(tls: ListenerTls, now: datetime) -> LoadedCertificate:
    """Read and validate the certificate, key and CA files. Raises `Invalid`."""
    certificate_pem, private_key_pem = _read_pem(tls.certificate), _read_pem(tls.private_key)
    try:
        chain = read_certificates(certificate_pem)
    except ValueError as error:
        raise _invalid_file_error(tls.certificate, str(error)) from error
    try:
        key = read_private_key(private_key_pem)
    except ValueError as error:
        raise _invalid_file_error(tls.private_key, str(error)) from error
    if not key_matches(chain[0], key):
        raise _invalid_file_error(
            tls.private_key, f"it is not the key of the certificate in {tls.certificate.path}"
        )
    chain_info = [certificate_info(certificate) for certificate in chain]
    for info in chain_info:
        _check_validity_period(tls.certificate, info, now)
    if not chain_info[0].allows_server_auth:
        raise _invalid_file_error(
            tls.certificate, "the certificate is not for servers: clients would reject it"
        )
    ca_pem = ca_not_after = None
    if tls.ca is not None:
        ca_pem = _read_pem(tls.ca)
        ca_not_after = min(ca.not_after for ca in _parse_ca_bundle(tls.ca, ca_pem, now))
    return LoadedCertificate(
        certificate_pem=certificate_pem,
        private_key_pem=private_key_pem,
        ca_pem=ca_pem,
        leaf=chain_info[0],
        not_after=min(info.not_after for info in chain_info),
        ca_not_after=ca_not_after,
    )


def _certificates_to_der(pem: bytes) -> list[bytes]:
    return [certificate.public_bytes(Encoding.DER) for certificate in read_certificates(pem)]


def _check_validity_period(file: ConfiguredFile, info: CertificateInfo, now: datetime) -> None:
    if info.time_left(now) <= _ZERO:
        raise _invalid_file_error(
            file, f"the certificate of {info.subject} expired at {rfc3339(info.not_after)}"
        )
    if info.not_before > now:
        raise _invalid_file_error(
            file,
            f"the certificate of {info.subject} is not valid before "
            f"{rfc3339(info.not_before)}: is this machine's clock right?",
        )


def _parse_ca_bundle(file: ConfiguredFile, pem: bytes, now: datetime) -> list[CertificateInfo]:
    try:
        authorities = [certificate_info(certificate) for certificate in read_certificates(pem)]
    except ValueError as error:
        raise _invalid_file_error(file, str(error)) from error
    if all(info.time_left(now) <= _ZERO for info in authorities):
        raise _invalid_file_error(file, f"the CA {authorities[0].subject} has expired")
    return authorities


def _certificate_paths(tls: ListenerTls) -> tuple[ConfiguredFile, ...]:
    pair = (tls.certificate, tls.private_key)
    return pair if tls.ca is None else (*pair, tls.ca)


def _read_pem(file: ConfiguredFile) -> bytes:
    try:
        return file.path.read_bytes()
    except OSError as error:
        reason = system_reason(error)
        raise Invalid(f"{file.key}: cannot read {file.path}: {reason}", field=file.key) from error


def _invalid_file_error(file: ConfiguredFile, reason: str) -> Invalid:
    return Invalid(f"{file.key}: {file.path}: {reason}", field=file.key)
