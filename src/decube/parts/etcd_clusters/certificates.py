"""The certificates of etcd, next to those of their CA, with the names that e2d uses.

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

from datetime import timedelta
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from decube.kit.durable_files import replace_file
from decube.kit.errors import Invalid, NotFound, system_reason

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime
    from pathlib import Path

    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

    from decube.kit.certificate_authority import Authority, Issued

Role = Literal["server", "peer", "client"]

ROLES: Final[tuple[Role, ...]] = ("server", "peer", "client")
AUTHORITY_LIFE: Final = timedelta(days=3650)
LEAF_LIFE: Final = timedelta(days=365)


class CertificateFiles(NamedTuple):
    """A certificate and its key."""

    certificate: Path
    key: Path


def files_of(directory: Path, role: str) -> CertificateFiles:
    """Return the files of a role."""
    return CertificateFiles(directory / f"{role}.crt", directory / f"{role}.key")


def create_authority(directory: Path, now: datetime) -> CertificateFiles:
    """Make a CA. Raises `Conflict` if there is one."""
    from decube.kit.certificate_authority import Validity, make_authority  # noqa: PLC0415
    from decube.kit.errors import Conflict  # noqa: PLC0415

    files = files_of(directory, "ca")
    for path in files:
        if path.exists():
            raise Conflict(f"{path} exists already: all certificates would have to be replaced")
    _write(files, make_authority("etcd", Validity(now, AUTHORITY_LIFE)))
    return files


def derive_authority(directory: Path, secrets: Sequence[str]) -> CertificateFiles:
    """Write the CA that belongs to the first secret. Certificates of the others' are trusted too.

    Call it before etcd starts: after a change of the first secret, the keys of this machine are
    deleted, because who knew the old secret may know them. Raises `Invalid` if that is impossible.
    """
    from decube.kit.certificate_authority import Issued, derive_authority  # noqa: PLC0415

    derived = [derive_authority("DeCube cluster", secret.strip()) for secret in secrets]
    wanted = Issued(b"".join(each.certificate for each in derived), derived[0].private_key)
    files = files_of(directory, "ca")
    if not files.certificate.exists() or files.certificate.read_bytes() != wanted.certificate:
        if not files.key.exists() or files.key.read_bytes() != wanted.private_key:
            # First: if the power fails, the next start does it again.
            _delete_keys(directory)
        _write(files, wanted)
    return files


def _delete_keys(directory: Path) -> None:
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
    """Issue the certificates that are missing, due for renewal, or lack a host. Returns them.

    With `force`, all are issued, for these hosts alone. Otherwise the names of the present ones
    stay. Raises `Invalid` if the CA cannot be used.
    """
    authority = _read_authority(ca)
    renewed = []
    for role in roles:
        files = files_of(ca.certificate.parent, role)
        wanted = [] if role == "client" else list(dict.fromkeys(hosts))
        if not force:
            wanted += [name for name in _names_in(files.certificate) if name not in wanted]
        if force or not _is_fit(files, authority.certificate, wanted, now):
            key = _present_key(files.key)
            issued = _issue(authority, role, wanted, now, key)
            _write(files, issued, keep_key=key is not None)
            renewed.append(files.certificate)
    return renewed


def _present_key(path: Path) -> CertificateIssuerPrivateKeyTypes | None:
    """Return the key of a certificate, None if there is none that can be used."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa  # noqa: PLC0415

    from decube.kit.certificates import read_private_key  # noqa: PLC0415

    try:
        key = read_private_key(path.read_bytes())
    except (OSError, ValueError):
        return None
    return key if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None


def _issue(
    authority: Authority,
    role: Role,
    hosts: Sequence[str],
    now: datetime,
    key: CertificateIssuerPrivateKeyTypes | None,
) -> Issued:
    from decube.kit.certificate_authority import (  # noqa: PLC0415
        WRONG_TIME_ZONE,
        LeafRequest,
        Validity,
        issue,
    )

    request = LeafRequest(f"etcd-{role}", hosts, server=role != "client", client=True)
    return issue(authority, request, Validity(now, LEAF_LIFE, WRONG_TIME_ZONE), key)


def _names_in(path: Path) -> Sequence[str]:
    """Return the hosts of a certificate, none if it cannot be read."""
    from decube.kit.certificates import facts_of, read_certificates  # noqa: PLC0415

    try:
        return facts_of(read_certificates(path.read_bytes())[0]).names
    except (OSError, ValueError):
        return ()


def _is_fit(
    files: CertificateFiles, authority: x509.Certificate, hosts: Sequence[str], now: datetime
) -> bool:
    """Return whether a certificate can stay."""
    from decube.kit.certificates import (  # noqa: PLC0415
        belong_together,
        facts_of,
        read_certificates,
        read_private_key,
    )

    try:
        certificate = read_certificates(files.certificate.read_bytes())[0]
        key = read_private_key(files.key.read_bytes())
    except (OSError, ValueError):
        return False
    facts = facts_of(certificate)
    return (
        belong_together(certificate, key)
        and _is_issued_by(certificate, authority)
        and not facts.is_due(now)
        and set(hosts) <= set(facts.names)
    )


def _is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether this CA signed it. CAs that follow each other have the same name."""
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415

    try:
        certificate.verify_directly_issued_by(authority)
    except (InvalidSignature, ValueError, TypeError):
        return False
    return True


def _read_authority(ca: CertificateFiles) -> Authority:
    from decube.kit.certificate_authority import Authority  # noqa: PLC0415
    from decube.kit.certificates import (  # noqa: PLC0415
        belong_together,
        read_certificates,
        read_private_key,
    )

    try:
        certificates = read_certificates(read_file(ca.certificate))
        key = read_private_key(read_file(ca.key))
    except ValueError as error:
        raise Invalid(f"the CA of {ca.certificate} cannot be used: {error}") from error
    own = [certificate for certificate in certificates if belong_together(certificate, key)]
    if not own:
        raise Invalid(f"{ca.key} is not the key of {ca.certificate}")
    return Authority(own[0], cast("CertificateIssuerPrivateKeyTypes", key))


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


def _write(files: CertificateFiles, issued: Issued, *, keep_key: bool = False) -> None:
    """Write the certificate, and before it the key if it is new. Readers see whole files."""
    try:
        files.key.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not keep_key:
            replace_file(files.key, issued.private_key)
        replace_file(files.certificate, issued.certificate, mode=0o644)
    except OSError as error:
        raise Invalid(f"cannot write {error.filename}: {system_reason(error)}") from error
