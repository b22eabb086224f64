"""Creates the CA and issues etcd's certificates, all in one directory with e2d's file names.

    ca.crt  ca.key       the CA; the key is needed only where certificates are signed
    server.{crt,key}     the client port
    peer.{crt,key}       between members
    client.{crt,key}     the manager, and administrators

etcd reads them again for each connection, so a renewal needs no restart. It reads the two files one
after the other: a renewal keeps the key and replaces only the certificate, so that they always
belong together. Delete a key to get a new one.

The server's certificate is also valid for a client, because etcd's gateway presents it to etcd
itself.

While a CA is replaced, `ca.crt` has the old and the new one, which are both trusted, and the first
key in `ca.key` signs.

Importing `cryptography` takes memory that an idle manager should not have: the manager runs
`renew_certificates` in a process of its own.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from decube.etcd_clusters.etcd_api.gateway import ClientTls
from decube.etcd_clusters.process.options import TlsFiles
from decube.kit.errors import Invalid, NotFound, system_reason
from decube.kit.files import replace_file
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

    from decube.kit.crypto.ca import CertificateAuthority, PemKeyPair

Role = Literal["server", "peer", "client"]

_DERIVED_CA: Final = "DeCube cluster"
ROLES: Final[tuple[Role, ...]] = ("server", "peer", "client")
CA_VALIDITY: Final = timedelta(days=3650)
LEAF_VALIDITY: Final = timedelta(days=365)
REPLACE_CA: Final = "replace the CA as in `decube manual cluster`"


class CertificateFiles(NamedTuple):
    """The paths of a certificate and its private key."""

    certificate: Path
    key: Path


def files_of(directory: Path, role: str) -> CertificateFiles:
    """Return the certificate and key paths of a role, such as "ca" or "server"."""
    return CertificateFiles(directory / f"{role}.crt", directory / f"{role}.key")


def create_ca(directory: Path, now: datetime) -> CertificateFiles:
    """Generate a self-signed CA. Raises `Conflict` if the directory already has one."""
    from decube.kit.crypto.ca import Validity, create_root_ca  # noqa: PLC0415
    from decube.kit.errors import Conflict  # noqa: PLC0415

    files = files_of(directory, "ca")
    for path in files:
        if path_exists(path):
            raise Conflict(f"{path} exists already: all certificates would have to be replaced")
    _write_key_pair(files, create_root_ca("etcd", Validity(now, CA_VALIDITY)))
    return files


def derive_authority(directory: Path, secrets: Sequence[str]) -> CertificateFiles:
    """Write the CA derived from the first cluster secret, and trust the CAs of all secrets.

    Call it before etcd starts. If the first secret has changed, this machine's private keys are
    deleted, because whoever knew the old secret may know them. Raises `Invalid` if that fails.
    """
    from decube.kit.crypto.ca import PemKeyPair, derive_root_ca  # noqa: PLC0415

    derived = [derive_root_ca(_DERIVED_CA, secret.strip()) for secret in secrets]
    desired = PemKeyPair(b"".join(ca.certificate for ca in derived), derived[0].private_key)
    files = files_of(directory, "ca")
    if not path_exists(files.certificate) or files.certificate.read_bytes() != desired.certificate:
        if not path_exists(files.key) or files.key.read_bytes() != desired.private_key:
            # Delete first, so that after a power failure the next start repeats this.
            _delete_private_keys(directory)
        _write_key_pair(files, desired)
    return files


def trusts_secret(directory: Path, secret: str) -> bool:
    """Return whether `derive_authority` has written the CA of a secret to a directory."""
    from decube.kit.crypto.ca import derive_root_ca  # noqa: PLC0415

    try:
        trusted = files_of(directory, "ca").certificate.read_bytes()
    except OSError:
        return False
    return derive_root_ca(_DERIVED_CA, secret.strip()).certificate in trusted


def _delete_private_keys(directory: Path) -> None:
    for role in ROLES:
        path = files_of(directory, role).key
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise Invalid(f"cannot delete {path}: {system_reason(error)}") from error


def renew_certificates(
    ca: CertificateFiles,
    hosts: Sequence[str],
    now: datetime,
    roles: Sequence[Role] = ROLES,
    *,
    force: bool = False,
) -> list[Path]:
    """Issue the certificates that are missing, due for renewal, or lack a host. Return their paths.

    With `force`, all are reissued, for exactly these hosts. Otherwise the subject alternative names
    of existing certificates are kept. Raises `Invalid` if the CA cannot be used.
    """
    issuer = _load_ca(ca)
    if (end := issuer.certificate.not_valid_after_utc) <= now:
        raise Invalid(f"{ca.certificate} expired on {end:%F}: {REPLACE_CA}")
    renewed = []
    for role in roles:
        files = files_of(ca.certificate.parent, role)
        names = [] if role == "client" else list(dict.fromkeys(hosts))
        if not force:
            names += [name for name in _subject_alt_names(files.certificate) if name not in names]
        if force or not _is_certificate_current(files, issuer.certificate, names, now):
            key = _load_existing_key(files.key)
            issued = _issue_certificate(issuer, role, names, now, key)
            _write_key_pair(files, issued, keep_key=key is not None)
            renewed.append(files.certificate)
    return renewed


def _load_existing_key(path: Path) -> CertificateIssuerPrivateKeyTypes | None:
    """Load a certificate's existing private key, None if it is missing or unusable."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa  # noqa: PLC0415

    from decube.kit.crypto.certificates import read_private_key  # noqa: PLC0415

    try:
        key = read_private_key(path.read_bytes())
    except OSError, ValueError:
        return None
    return key if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None


def _issue_certificate(
    issuer: CertificateAuthority,
    role: Role,
    hosts: Sequence[str],
    now: datetime,
    key: CertificateIssuerPrivateKeyTypes | None,
) -> PemKeyPair:
    from decube.kit.crypto.ca import WRONG_TIME_ZONE, LeafRequest, Validity, issue_certificate  # noqa: PLC0415

    request = LeafRequest(f"etcd-{role}", hosts, server=role != "client", client=True)
    return issue_certificate(issuer, request, Validity(now, LEAF_VALIDITY, WRONG_TIME_ZONE), key)


def _subject_alt_names(path: Path) -> Sequence[str]:
    """Return the subject alternative names of a certificate, none if it cannot be read."""
    from decube.kit.crypto.certificates import certificate_info, read_certificates  # noqa: PLC0415

    try:
        return certificate_info(read_certificates(path.read_bytes())[0]).names
    except OSError, ValueError:
        return ()


def _is_certificate_current(
    files: CertificateFiles, ca: x509.Certificate, hosts: Sequence[str], now: datetime
) -> bool:
    """Return whether a certificate matches its key, CA and hosts, and is not due for renewal."""
    from decube.kit.crypto.certificates import (  # noqa: PLC0415
        certificate_info,
        key_matches,
        read_certificates,
        read_private_key,
    )

    try:
        certificate = read_certificates(files.certificate.read_bytes())[0]
        key = read_private_key(files.key.read_bytes())
    except OSError, ValueError:
        return False
    facts = certificate_info(certificate)
    # No certificate outlives its CA, so a renewal would gain nothing.
    ends_with_ca = facts.is_valid(now) and facts.not_after == ca.not_valid_after_utc
    return (
        key_matches(certificate, key)
        and _is_issued_by(certificate, ca)
        and (ends_with_ca or not facts.needs_renewal(now))
        and set(hosts) <= set(facts.names)
    )


def _is_issued_by(certificate: x509.Certificate, ca: x509.Certificate) -> bool:
    """Return whether a CA signed a certificate, by signature, as rotated CAs share a name."""
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415

    try:
        certificate.verify_directly_issued_by(ca)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True


def _load_ca(ca: CertificateFiles) -> CertificateAuthority:
    from decube.kit.crypto.ca import CertificateAuthority  # noqa: PLC0415
    from decube.kit.crypto.certificates import key_matches, read_certificates, read_private_key  # noqa: PLC0415

    try:
        certificates = read_certificates(read_file(ca.certificate))
        key = read_private_key(read_file(ca.key))
    except ValueError as error:
        raise Invalid(f"the CA of {ca.certificate} cannot be used: {error}") from error
    matching = [certificate for certificate in certificates if key_matches(certificate, key)]
    if not matching:
        raise Invalid(f"{ca.key} is not the key of {ca.certificate}")
    return CertificateAuthority(matching[0], cast("CertificateIssuerPrivateKeyTypes", key))


def read_file(path: Path) -> bytes:
    """Return the content of a file. Raises `NotFound` and `Invalid`."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        raise NotFound(
            f"{path} does not exist", hint="`decube cluster certs init` makes a CA"
        ) from None
    except OSError as error:
        raise Invalid(f"cannot read {path}: {system_reason(error)}") from error


def _write_key_pair(files: CertificateFiles, issued: PemKeyPair, *, keep_key: bool = False) -> None:
    """Write a new key and then its certificate, each atomically."""
    try:
        files.key.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not keep_key:
            replace_file(files.key, issued.private_key)
        replace_file(files.certificate, issued.certificate, mode=0o644)
    except OSError as error:
        raise Invalid(f"cannot write {error.filename}: {system_reason(error)}") from error


class MemberTls(NamedTuple):
    """The TLS files of etcd's client and peer ports, and of the manager as etcd's client."""

    server: TlsFiles
    peer: TlsFiles
    client: ClientTls


def tls_next_to(ca: Path) -> MemberTls:
    """Return the TLS files in a CA's directory. Both ports require client certificates."""
    server, peer, client = (files_of(ca.parent, role) for role in ROLES)
    return MemberTls(
        TlsFiles(cert_file=server.certificate, key_file=server.key, ca_file=ca, client_auth=True),
        TlsFiles(cert_file=peer.certificate, key_file=peer.key, ca_file=ca, client_auth=True),
        ClientTls(ca, client.certificate, client.key),
    )
