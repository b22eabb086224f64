"""A small certificate authority (CA) that signs only leaf certificates.

Keys are EC P-256, which every TLS client accepts. Some reject Ed25519.
"""

from __future__ import annotations

import hashlib
import hmac
import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache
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

# Allows for clock skew between machines.
_BACKDATED: Final = timedelta(minutes=5)
WRONG_TIME_ZONE: Final = timedelta(hours=15)
"""A hardware clock in local time is ahead by less than this until the system corrects it."""
_CA_KEY_SALT: Final = b"decube certificate authority v1"
_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


class PemKeyPair(NamedTuple):
    """A certificate and its private key, both PEM."""

    certificate: bytes
    private_key: bytes

    def signer(self) -> CertificateAuthority:
        """Return this CA certificate and key, parsed for signing."""
        key = cast("CertificateIssuerPrivateKeyTypes", read_private_key(self.private_key))
        return CertificateAuthority(read_certificates(self.certificate)[0], key)


class CertificateAuthority(NamedTuple):
    """The parsed certificate and private key of a CA."""

    certificate: x509.Certificate
    private_key: CertificateIssuerPrivateKeyTypes


@dataclass(frozen=True, slots=True)
class Validity:
    """A certificate's validity period: from `now - backdated` to `now + duration`."""

    now: datetime
    duration: timedelta
    backdated: timedelta = _BACKDATED

    @property
    def end(self) -> datetime:
        """The expiry time (`notAfter`)."""
        return self.now + self.duration


@dataclass(frozen=True, slots=True)
class LeafRequest:
    """The subject, SANs (`hosts`) and extended key usages of a certificate to issue.

    A `generation` becomes the subject's `generationQualifier`.
    """

    name: str
    hosts: Sequence[str]
    server: bool
    client: bool
    groups: Sequence[str] = ()
    generation: int = 0


def create_root_ca(name: str, validity: Validity) -> PemKeyPair:
    """Create a self-signed CA with a random key."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _x509_subject(name)
    builder = (
        _certificate_builder(subject, subject, key.public_key(), validity)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage("key_cert_sign", "crl_sign", "digital_signature"), critical=True)
    )
    return PemKeyPair(_certificate_pem(builder.sign(key, hashes.SHA256())), key_pem(key))


def derive_root_ca(name: str, secret: str) -> PemKeyPair:
    """Derive a CA from a secret, deterministically. Its name includes a hash of its key."""
    return _deterministic_root_ca(name, derive_key(_CA_KEY_SALT, secret))


def derive_additional_root_ca(name: str, secret: str) -> PemKeyPair:
    """Derive another CA from the secret of `derive_root_ca`, without running scrypt again.

    Each name gives an independent CA, whose key reveals nothing about the others.
    """
    return _deterministic_root_ca(name, derive_additional_key(name, secret))


def derive_additional_key(name: str, secret: str) -> ec.EllipticCurvePrivateKey:
    """Derive an independent key for each name from the secret of `derive_root_ca`."""
    stretched = derive_key(_CA_KEY_SALT, secret).private_numbers().private_value.to_bytes(32)
    return _key_from_digest(hmac.digest(stretched, name.encode(), "sha384"))


def _deterministic_root_ca(name: str, key: ec.EllipticCurvePrivateKey) -> PemKeyPair:
    public = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    subject = _x509_subject(f"{name} {public.digest[:4].hex()}")
    builder = (
        x509.CertificateBuilder(subject, subject, key.public_key())
        .serial_number(int.from_bytes(public.digest[:16]) | 1)
        .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(2100, 1, 1, tzinfo=UTC))
        .add_extension(public, critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage("key_cert_sign", "crl_sign", "digital_signature"), critical=True)
    )
    signed = builder.sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    return PemKeyPair(_certificate_pem(signed), key_pem(key))


@lru_cache(maxsize=16)
def derive_key(purpose: bytes, secret: str) -> ec.EllipticCurvePrivateKey:
    """Derive a P-256 key from a secret with scrypt, salted with `purpose`. It is cached."""
    digest = hashlib.scrypt(secret.encode(), salt=purpose, n=1 << 14, r=8, p=1, dklen=48)
    return _key_from_digest(digest)


def _key_from_digest(digest: bytes) -> ec.EllipticCurvePrivateKey:
    return ec.derive_private_key(int.from_bytes(digest) % (_P256_ORDER - 1) + 1, ec.SECP256R1())


def issue_certificate(
    authority: CertificateAuthority,
    request: LeafRequest,
    validity: Validity,
    key: CertificateIssuerPrivateKeyTypes | None = None,
) -> PemKeyPair:
    """Issue a certificate that does not outlive the CA. Generates a key if none is given."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    return PemKeyPair(sign_public_key(authority, request, validity, key.public_key()), key_pem(key))


def sign_public_key(
    authority: CertificateAuthority,
    request: LeafRequest,
    validity: Validity,
    key: CertificatePublicKeyTypes,
) -> bytes:
    """Sign a certificate for a public key, such as the one in a CSR. Returns PEM."""
    end = min(validity.end, authority.certificate.not_valid_after_utc)
    purposes = []
    if request.server:
        purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
    if request.client:
        purposes.append(ExtendedKeyUsageOID.CLIENT_AUTH)
    builder = (
        _certificate_builder(
            _x509_subject(request.name, request.groups, request.generation),
            subject_of(authority.certificate),
            key,
            Validity(validity.now, end - validity.now, validity.backdated),
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage("digital_signature"), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(_issuer_public_key(authority)),
            critical=False,
        )
    )
    if request.hosts:
        names = x509.SubjectAlternativeName([_subject_alt_name(host) for host in request.hosts])
        builder = builder.add_extension(names, critical=False)
    return _certificate_pem(
        builder.sign(authority.private_key, _signature_hash_algorithm(authority))
    )


def _issuer_public_key(authority: CertificateAuthority) -> CertificateIssuerPublicKeyTypes:
    return cast("CertificateIssuerPublicKeyTypes", authority.certificate.public_key())


def _signature_hash_algorithm(authority: CertificateAuthority) -> hashes.SHA256 | None:
    """Return the signature's hash algorithm, or None for EdDSA, which has its own."""
    eddsa = (ed25519.Ed25519PrivateKey, ed448.Ed448PrivateKey)
    return None if isinstance(authority.private_key, eddsa) else hashes.SHA256()


def _certificate_builder(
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


def _x509_subject(name: str, groups: Sequence[str] = (), generation: int = 0) -> x509.Name:
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in groups]
    if generation:
        attributes.append(x509.NameAttribute(NameOID.GENERATION_QUALIFIER, str(generation)))
    return x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _subject_alt_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _key_usage(*names: str) -> x509.KeyUsage:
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


def _certificate_pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def traditional_key_pem(pem: bytes) -> bytes:
    """Convert a private key to the PEM form whose label names the algorithm: `EC PRIVATE KEY`."""
    return read_private_key(pem).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )


def key_pem(key: CertificateIssuerPrivateKeyTypes) -> bytes:
    """Return a private key in PEM, as PKCS #8."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
