"""Parses and describes X.509 certificates. Import it lazily: `cryptography` takes 0.1 s."""

from __future__ import annotations

import ipaddress
import warnings
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from decube.kit.crypto.summary import ValidityPeriod
from decube.kit.text import encoding_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime, timedelta

    from cryptography.hazmat.primitives.asymmetric.types import (
        CertificatePublicKeyTypes,
        PrivateKeyTypes,
    )

_USAGES: Final = (
    "digital_signature",
    "content_commitment",
    "key_encipherment",
    "data_encipherment",
    "key_agreement",
    "key_cert_sign",
    "crl_sign",
)
_PURPOSES: Final = {
    ExtendedKeyUsageOID.SERVER_AUTH: "server",
    ExtendedKeyUsageOID.CLIENT_AUTH: "client",
    ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE: "any",
}
_GENERATION_DIGITS_MAX: Final = 19


@dataclass(frozen=True, slots=True)
class CertificateInfo:
    """The fields of a certificate. `names` are its SANs.

    `purposes` are the extended key usages: `server`, `client`, `any` or OIDs. Empty allows all.
    """

    subject: str
    issuer: str
    names: tuple[str, ...]
    not_before: datetime
    not_after: datetime
    is_ca: bool
    usages: tuple[str, ...]
    purposes: tuple[str, ...]
    key: str
    serial: str
    fingerprint: str

    @property
    def allows_server_auth(self) -> bool:
        """Whether clients accept it from a server."""
        return not self.purposes or "server" in self.purposes or "any" in self.purposes

    @property
    def allows_client_auth(self) -> bool:
        """Whether servers accept it from a client."""
        return not self.purposes or "client" in self.purposes or "any" in self.purposes

    def time_left(self, now: datetime) -> timedelta:
        """Return the time until expiry, negative if it has expired."""
        return self.not_after - now

    def is_valid(self, now: datetime) -> bool:
        """Return whether `now` is within the validity period."""
        return ValidityPeriod(self.not_before, self.not_after).is_valid(now)

    def needs_renewal(self, now: datetime) -> bool:
        """Return whether it is in the last third of its validity period, or outside it."""
        return ValidityPeriod(self.not_before, self.not_after).needs_renewal(now)


def read_certificates(pem: bytes) -> list[x509.Certificate]:
    """Read all certificates of a PEM text. Raises `ValueError` with the reason."""
    _validate_pem(pem)
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        raise ValueError(f"{_describe_pem_content(pem)}, not a certificate")
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise ValueError("a certificate in it is damaged") from error


def read_private_key(pem: bytes) -> PrivateKeyTypes:
    """Read a private key. Raises `ValueError` with the reason."""
    _validate_pem(pem)
    if b"PRIVATE KEY-----" not in pem:
        raise ValueError(f"{_describe_pem_content(pem)}, not a private key")
    try:
        return serialization.load_pem_private_key(pem, password=None)
    except TypeError as error:
        raise ValueError(
            "the key has a passphrase: remove it, for example with `openssl pkey -in FILE`"
        ) from error
    except ValueError as error:
        raise ValueError("the private key in it is damaged") from error


def read_csr(pem: bytes) -> x509.CertificateSigningRequest:
    """Parse a certificate signing request and verify its signature. Raises `ValueError`."""
    try:
        csr = x509.load_pem_x509_csr(pem)
        is_signed = csr.is_signature_valid
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError(f"the certificate request cannot be read: {error}") from error
    if not is_signed:
        raise ValueError("the certificate request was signed with another key")
    return csr


def _validate_pem(pem: bytes) -> None:
    """Reject encodings other than plain PEM, on which TLS libraries disagree."""
    if not pem.strip():
        raise ValueError("the file is empty")
    if pem.startswith(b"0\x82"):
        raise ValueError(
            "the file is DER, not PEM: convert it with `openssl x509 -inform der` or `openssl pkey "
            "-inform der`"
        )
    encoding = encoding_of(pem)
    if encoding != "utf-8":
        name = "with a byte-order mark" if encoding == "utf-8-sig" else f"as {encoding.upper()}"
        raise ValueError(f"the file is saved {name}: save it as ASCII")
    if b"\r" in pem and b"\n" not in pem:
        raise ValueError("the file has carriage returns instead of line feeds")


def _describe_pem_content(pem: bytes) -> str:
    if b"PRIVATE KEY-----" in pem:
        return "the file contains a private key"
    if b"-----BEGIN CERTIFICATE-----" in pem:
        return "the file contains a certificate"
    return "the file is not PEM"


def key_matches(certificate: x509.Certificate, key: PrivateKeyTypes) -> bool:
    """Return whether a private key matches a certificate's public key."""
    return _public_key_der(certificate.public_key()) == _public_key_der(key.public_key())


def certificate_info(certificate: x509.Certificate) -> CertificateInfo:
    """Return the fields of a certificate as plain values."""
    with _ignore_name_warnings():
        return CertificateInfo(
            subject=certificate.subject.rfc4514_string(),
            issuer=certificate.issuer.rfc4514_string(),
            names=_subject_alt_names(certificate),
            not_before=certificate.not_valid_before_utc,
            not_after=certificate.not_valid_after_utc,
            is_ca=is_ca_certificate(certificate),
            usages=_key_usages(certificate),
            purposes=_extended_key_usages(certificate),
            key=_describe_key_algorithm(certificate.public_key()),
            serial=f"{certificate.serial_number:x}",
            fingerprint=fingerprint_of(certificate),
        )


def fingerprint_of(certificate: x509.Certificate) -> str:
    """Return the SHA-256 fingerprint of a certificate, in hexadecimal."""
    return certificate.fingerprint(hashes.SHA256()).hex()


def subject_of(certificate: x509.Certificate) -> x509.Name:
    """Return the subject of a certificate."""
    with _ignore_name_warnings():
        return certificate.subject


@contextmanager
def _ignore_name_warnings() -> Iterator[None]:
    """Silence `cryptography`'s warnings about unusual names, such as a three-letter country."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Attribute's length must be", UserWarning)
        yield


def _public_key_der(key: object) -> bytes:
    encoded: bytes = key.public_bytes(  # type: ignore[attr-defined]  # all kinds of keys have it
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return encoded


def _subject_alt_names(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    values = (getattr(name, "value", None) for name in names)
    shown = (str, ipaddress.IPv4Address, ipaddress.IPv6Address)
    return tuple(str(value) for value in values if isinstance(value, shown))


def is_ca_certificate(certificate: x509.Certificate) -> bool:
    """Return whether a certificate has the CA bit. It has none if its extensions are malformed."""
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, ValueError:
        return False


def _key_usages(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(name.replace("_", " ") for name in _USAGES if getattr(usage, name))


def _extended_key_usages(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(_PURPOSES.get(purpose, purpose.dotted_string) for purpose in usage)


def _describe_key_algorithm(key: CertificatePublicKeyTypes) -> str:
    if isinstance(key, ec.EllipticCurvePublicKey):
        return f"EC {key.curve.name}"
    if isinstance(key, rsa.RSAPublicKey):
        return f"RSA {key.key_size}"
    if isinstance(key, ed25519.Ed25519PublicKey):
        return "Ed25519"
    return type(key).__name__.removesuffix("PublicKey")


def generation_of(certificate: x509.Certificate) -> int:
    """Return the number in the subject's `generationQualifier`; 0 without one."""
    for attribute in subject_of(certificate).get_attributes_for_oid(NameOID.GENERATION_QUALIFIER):
        text = str(attribute.value)
        if text.isascii() and text.isdecimal() and len(text) <= _GENERATION_DIGITS_MAX:
            return int(text)
    return 0
