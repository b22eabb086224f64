"""A small certificate authority, for trials and for machines without another one.

Keys are EC P-256, which every TLS client accepts. Some refuse Ed25519. An authority signs only leaf
certificates, and not other authorities.
"""

from __future__ import annotations

import hashlib
import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from decube.kit.crypto.certificates import read_certificates, read_private_key, subject_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cryptography.hazmat.primitives.asymmetric.types import (
        CertificateIssuerPrivateKeyTypes,
        CertificateIssuerPublicKeyTypes,
        CertificatePublicKeyTypes,
    )

# The clocks of machines differ, and a late one must also accept a new certificate.
_BACKDATED: Final = timedelta(minutes=5)
WRONG_TIME_ZONE: Final = timedelta(hours=15)
"""A hardware clock in local time is ahead by less than this until the system corrects it."""
_DERIVED: Final = b"decube certificate authority v1"
_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


class Issued(NamedTuple):
    """A certificate and its private key, both PEM."""

    certificate: bytes
    private_key: bytes

    def signer(self) -> Authority:
        """Return what signs others, if this belongs to an authority."""
        key = cast("CertificateIssuerPrivateKeyTypes", read_private_key(self.private_key))
        return Authority(read_certificates(self.certificate)[0], key)


class Authority(NamedTuple):
    """The certificate and key that sign others."""

    certificate: x509.Certificate
    private_key: CertificateIssuerPrivateKeyTypes


@dataclass(frozen=True, slots=True)
class Validity:
    """The time from `now` for which a certificate is valid. It begins `backdated` earlier."""

    now: datetime
    duration: timedelta
    backdated: timedelta = _BACKDATED

    @property
    def end(self) -> datetime:
        """The moment at which it expires."""
        return self.now + self.duration


@dataclass(frozen=True, slots=True)
class LeafRequest:
    """The subject of a certificate. `hosts` are names and IP addresses, `groups` are a user's."""

    name: str
    hosts: Sequence[str]
    server: bool
    client: bool
    groups: Sequence[str] = ()


def make_authority(name: str, validity: Validity) -> Issued:
    """Create an authority with a certificate that it signed itself."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _subject(name)
    builder = (
        _begun(subject, subject, key.public_key(), validity)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage("key_cert_sign", "crl_sign", "digital_signature"), critical=True)
    )
    return Issued(_pem(builder.sign(key, hashes.SHA256())), key_pem(key))


def derive_authority(name: str, secret: str) -> Issued:
    """Create the authority that belongs to a secret: the same bytes each time, for a century.

    Its name has a hash of its key, so that authorities of different secrets are different.
    """
    key = derive_key(_DERIVED, secret)
    public = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    subject = _subject(f"{name} {public.digest[:4].hex()}")
    builder = (
        x509.CertificateBuilder(subject, subject, key.public_key())
        .serial_number(int.from_bytes(public.digest[:16]) | 1)
        .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(2100, 1, 1, tzinfo=UTC))
        .add_extension(public, critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage("key_cert_sign", "crl_sign", "digital_signature"), critical=True)
    )
    signed = builder.sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    return Issued(_pem(signed), key_pem(key))


def derive_key(purpose: bytes, secret: str) -> ec.EllipticCurvePrivateKey:
    """Return the key that belongs to a secret: the same one each time, another for each purpose."""
    digits = hashlib.scrypt(secret.encode(), salt=purpose, n=1 << 14, r=8, p=1, dklen=48)
    return ec.derive_private_key(int.from_bytes(digits) % (_P256_ORDER - 1) + 1, ec.SECP256R1())


def issue(
    authority: Authority,
    request: LeafRequest,
    validity: Validity,
    key: CertificateIssuerPrivateKeyTypes | None = None,
) -> Issued:
    """Issue a certificate, which expires with the authority at the latest. No `key`: a new one."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    return Issued(certify(authority, request, validity, key.public_key()), key_pem(key))


def certify(
    authority: Authority,
    request: LeafRequest,
    validity: Validity,
    key: CertificatePublicKeyTypes,
) -> bytes:
    """Issue a certificate for a key that somebody else has."""
    end = min(validity.end, authority.certificate.not_valid_after_utc)
    purposes = []
    if request.server:
        purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
    if request.client:
        purposes.append(ExtendedKeyUsageOID.CLIENT_AUTH)
    builder = (
        _begun(
            _subject(request.name, request.groups),
            subject_of(authority.certificate),
            key,
            Validity(validity.now, end - validity.now, validity.backdated),
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage("digital_signature"), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(_issuer_key(authority)),
            critical=False,
        )
    )
    if request.hosts:
        names = x509.SubjectAlternativeName([_name(host) for host in request.hosts])
        builder = builder.add_extension(names, critical=False)
    return _pem(builder.sign(authority.private_key, _digest(authority)))


def _issuer_key(authority: Authority) -> CertificateIssuerPublicKeyTypes:
    return cast("CertificateIssuerPublicKeyTypes", authority.certificate.public_key())


def _digest(authority: Authority) -> hashes.SHA256 | None:
    """Return the hash of a signature. Edwards curves have their own."""
    own = (ed25519.Ed25519PrivateKey, ed448.Ed448PrivateKey)
    return None if isinstance(authority.private_key, own) else hashes.SHA256()


def _begun(
    subject: x509.Name, issuer: x509.Name, key: CertificatePublicKeyTypes, validity: Validity
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(validity.now - validity.backdated)
        .not_valid_after(validity.end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _subject(name: str, groups: Sequence[str] = ()) -> x509.Name:
    organizations = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in groups]
    return x509.Name([*organizations, x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _usage(*names: str) -> x509.KeyUsage:
    flags = dict.fromkeys(
        (
            "digital_signature",
            "content_commitment",
            "key_encipherment",
            "data_encipherment",
            "key_agreement",
            "key_cert_sign",
            "crl_sign",
            "encipher_only",
            "decipher_only",
        ),
        False,
    )
    return x509.KeyUsage(**{**flags, **dict.fromkeys(names, True)})


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def key_pem(key: CertificateIssuerPrivateKeyTypes) -> bytes:
    """Return a private key in PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
