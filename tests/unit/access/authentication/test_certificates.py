"""Users by client certificate: the CN is the user, each O a group."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from decube.access.authentication.certificates import CertificateUsers
from decube.access.retired_machines import raise_generation, row_name_of_user
from decube.access.users import ADMINISTRATORS, AUTHENTICATED
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from tests.support.access.authentication import Server

BEGIN = datetime(2026, 1, 1, tzinfo=UTC)
KEY = ec.generate_private_key(ec.SECP256R1())


def certificate(
    *names: str, groups: tuple[str, ...] = (), usage: x509.ObjectIdentifier | None = None
) -> bytes:
    subject = [x509.NameAttribute(NameOID.COMMON_NAME, name) for name in names]
    subject += [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in groups]
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name(subject))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "authority")]))
        .public_key(KEY.public_key())
        .serial_number(7)
        .not_valid_before(BEGIN)
        .not_valid_after(BEGIN + timedelta(hours=1))
    )
    if usage is not None:
        builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    return builder.sign(KEY, hashes.SHA256()).public_bytes(Encoding.DER)


def test_the_subject_names_user_and_groups() -> None:
    found = CertificateUsers().user_of(certificate("ada", groups=("devs", ADMINISTRATORS)))
    assert (found.name, found.groups) == ("ada", ("devs", ADMINISTRATORS, AUTHENTICATED))
    assert (found.method, found.expires_at_s) == ("certificate", BEGIN.timestamp() + 3600)


@pytest.mark.parametrize(
    ("presented", "reason"),
    [
        (certificate(groups=("devs",)), "no common name"),
        (certificate("ada", "eve"), "more than one common name"),
        (certificate("system:anonymous"), "CN of the client certificate is reserved"),
        (certificate("ada", groups=("a\0b",)), "O of the client certificate has characters"),
        (certificate("ada", usage=ExtendedKeyUsageOID.SERVER_AUTH), "not for clients"),
        (b"", "cannot be read"),
        (certificate("ada")[:-9], "cannot be read"),
    ],
)
async def test_another_subject_is_rejected_and_not_anonymous(
    server: Server, presented: bytes, reason: str
) -> None:
    with pytest.raises(Unauthenticated, match=reason):
        await server.user(certificate=presented)


async def test_a_certificate_ends_during_a_connection(server: Server) -> None:
    presented = certificate("ada", usage=ExtendedKeyUsageOID.CLIENT_AUTH)
    assert (await server.user(certificate=presented)).name == "ada"
    await server.pass_time(3600)
    with pytest.raises(Unauthenticated, match="client certificate has expired"):
        await server.user(certificate=presented)


async def test_the_certificates_of_a_user_can_be_revoked(server: Server) -> None:
    revoked_at_s = int(BEGIN.timestamp()) + 1
    await raise_generation(server.store, row_name_of_user("Ada L/é"), revoked_at_s)
    await raise_generation(server.store, row_name_of_user("earlier"), revoked_at_s - 1)
    await server.settled()
    with pytest.raises(Unauthenticated, match="was revoked"):
        await server.user(certificate=certificate("Ada L/é", groups=(ADMINISTRATORS,)))
    for name in ("bob", "earlier"):
        assert (await server.user(certificate=certificate(name))).name == name
