"""Certificate files for tests, issued by the code of `decube certs`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519
from cryptography.x509.oid import NameOID

from decube.config.listeners import ConfiguredFile, ListenerTls
from decube.kit.crypto import ca

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.config.listeners import ClientAuth

HOSTS = ("localhost", "127.0.0.1")
_MONTH = timedelta(days=30)


@dataclass(frozen=True)
class Pair:
    """The files of a certificate and its private key."""

    cert_file: Path
    key_file: Path


class TestCa:
    """A CA with its files in a directory of the test."""

    __test__ = False

    def __init__(self, directory: Path, name: str = "authority") -> None:
        self.directory = directory
        issued = ca.create_root_ca(name, ca.Validity(_now(), _MONTH))
        self.ca_file = directory / f"{name}.pem"
        self.ca_file.write_bytes(issued.certificate)
        self._ca = issued.signer()

    def issue(  # noqa: PLR0913 - the fields of a certificate
        self,
        name: str,
        *hosts: str,
        begin: timedelta = timedelta(0),
        duration: timedelta = timedelta(days=20),
        server: bool = True,
        client: bool = True,
        groups: Sequence[str] = (),
    ) -> Pair:
        """Issue a certificate for a server and optionally a client, by default for loopback."""
        names = (hosts or HOSTS) if server else ()
        request = ca.LeafRequest(name, names, server=server, client=client, groups=groups)
        validity = ca.Validity(_now() + begin, duration)
        issued = ca.issue_certificate(self._ca, request, validity)
        pair = Pair(self.directory / f"{name}.pem", self.directory / f"{name}.key")
        pair.cert_file.write_bytes(issued.certificate)
        pair.key_file.write_bytes(issued.private_key)
        return pair

    def expired(self, name: str = "expired") -> Pair:
        """Issue an expired certificate."""
        return self.issue(name, begin=timedelta(days=-2), duration=timedelta(days=1))


def self_signed(
    directory: Path,
    key: ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey,
) -> Pair:
    """Make a certificate like `openssl req -x509`: for localhost, and marked as a CA."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "self")])
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(_now())
        .not_valid_after(_now() + _MONTH)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256() if isinstance(key, ec.EllipticCurvePrivateKey) else None)
    )
    pair = Pair(directory / "self.pem", directory / "self.key")
    pair.cert_file.write_bytes(made.public_bytes(serialization.Encoding.PEM))
    pair.key_file.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return pair


def listener_tls(
    pair: Pair, ca_file: Path | None = None, client_auth: ClientAuth = "none"
) -> ListenerTls:
    """Return a listener's TLS settings."""
    return ListenerTls(
        ConfiguredFile(pair.cert_file, "security.cert_file"),
        ConfiguredFile(pair.key_file, "security.key_file"),
        None if ca_file is None else ConfiguredFile(ca_file, "security.ca_file"),
        client_auth,
    )


def replace_pair(old: Pair, new: Pair) -> None:
    """Replace the files of a pair, like tools that renew certificates."""
    new.cert_file.replace(old.cert_file)
    new.key_file.replace(old.key_file)


def _now() -> datetime:
    return datetime.now(UTC)  # noqa: TID251 - servers use the system clock
