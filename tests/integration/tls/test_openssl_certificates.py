"""Certificates and keys as `openssl` makes them work for the server and for its clients."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.integration.tls.test_rest import NOW, served
from tests.support.access.certificates import Pair, TestCa, listener_tls, replace_pair

from decube.kit.errors import Invalid
from decube.serving.certificate import ServerCertificate

if TYPE_CHECKING:
    from pathlib import Path

P256 = "ecparam -genkey -name prime256v1"
KEYS = [
    P256,
    "ecparam -genkey -name secp384r1",
    "ecparam -genkey -name secp521r1",
    "genrsa -traditional",
    "genpkey -algorithm ed25519",
]


def openssl(directory: Path, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=directory, check=True, capture_output=True)


def issue(  # noqa: PLR0913 - options of openssl
    directory: Path,
    name: str,
    ca: Pair | None,
    key: str = P256,
    usage: str = "",
    *,
    extension: str = "",
    digest: str = "",
) -> Pair:
    """Issue a certificate with the CA flag, or with `usage="plain"` one without extensions.

    Before OpenSSL 3.2, the latter has X.509 version 1.
    """
    openssl(directory, f"{key} -out {name}.key")
    request = f"req -new -key {name}.key -subj /CN={name}"
    signer = f"-CA {ca.cert_file} -CAkey {ca.key_file} {digest}" if ca else ""
    if usage == "plain":
        openssl(directory, f"{request} -out {name}.csr")
        openssl(directory, f"x509 -req -in {name}.csr {signer} -out {name}.crt")
    else:
        extension = f"extendedKeyUsage={usage}" if usage else extension
        added = f"-addext {extension}" if extension else ""
        openssl(directory, f"{request} -x509 {signer} {added} -out {name}.crt")
    return Pair(directory / f"{name}.crt", directory / f"{name}.key")


@pytest.mark.parametrize("key", KEYS)
async def test_usual_keys_work_on_both_sides(tmp_path: Path, key: str) -> None:
    ca = issue(tmp_path, "root", None, key)
    async with served(tmp_path, client_auth="require") as api:
        tls = api.certificate.tls
        pair = Pair(tls.certificate.path, tls.private_key.path)
        replace_pair(pair, issue(tmp_path, "both", ca, key, "plain"))
        api.ca.ca_file.write_bytes(ca.cert_file.read_bytes())
        api.certificate.reload(NOW)
        shown = ("--insecure", "--fail", "--cert", pair.cert_file, "--key", pair.key_file)
        assert await api.curl(*shown) == 0
        assert await api.curl(*shown, "--tls-max", "1.2") == 0


@pytest.mark.parametrize("curve", ["prime256v1", "secp384r1", "secp521r1"])
async def test_a_ca_may_sign_with_any_digest(tmp_path: Path, curve: str) -> None:
    """A certificate with an ECDSA signature over SHA-512 was rejected."""
    ca = issue(tmp_path, "root", None, f"ecparam -genkey -name {curve}")
    async with served(tmp_path, client_auth="require") as api:
        api.ca.ca_file.write_bytes(ca.cert_file.read_bytes())
        api.certificate.reload(NOW)
        for digest in ("-sha256", "-sha384", "-sha512"):
            pair = issue(tmp_path, "client", ca, digest=digest)
            shown = ("--cert", pair.cert_file, "--key", pair.key_file)
            assert await api.curl("--insecure", "--fail", *shown) == 0, digest


async def test_unusual_client_certificates_are_still_verified(tmp_path: Path) -> None:
    ca = issue(tmp_path, "root", None)
    (tmp_path / "forged").mkdir()
    forged_ca = issue(tmp_path / "forged", "root", None)
    intermediate = issue(tmp_path, "intermediate", ca)
    plain = issue(tmp_path, "plain", ca, usage="plain")

    def issued_by(issuer: Pair, name: str) -> Pair:
        pair = issue(tmp_path, name, issuer, usage="plain")
        pair.cert_file.write_bytes(pair.cert_file.read_bytes() + issuer.cert_file.read_bytes())
        return pair

    async with served(tmp_path, client_auth="request") as api:
        api.ca.ca_file.write_bytes(ca.cert_file.read_bytes())
        api.certificate.reload(NOW)
        for pair, is_accepted in (
            (plain, True),
            (intermediate, True),
            (issued_by(intermediate, "indirect"), True),
            (issued_by(plain, "by-a-client"), False),
            (issue(tmp_path, "impostor", forged_ca, usage="plain"), False),
            (issue(tmp_path, "for-servers", ca, usage="serverAuth"), False),
        ):
            shown = ("--cert", pair.cert_file, "--key", pair.key_file)
            assert (await api.curl("--insecure", "--fail", *shown) == 0) == is_accepted, pair


@pytest.mark.parametrize(
    ("of_root", "of_client", "is_accepted"),
    [
        ("basicConstraints=CA:true,pathlen:1", "keyUsage=keyCertSign", True),
        ("basicConstraints=CA:true,pathlen:0", "keyUsage=keyCertSign", False),
        ("basicConstraints=CA:true", "keyUsage=digitalSignature", False),
        ("extendedKeyUsage=serverAuth", "keyUsage=keyCertSign", False),
    ],
)
async def test_a_client_with_the_ca_flag_issues_only_what_its_ca_allows(
    tmp_path: Path, of_root: str, of_client: str, *, is_accepted: bool
) -> None:
    """These constraints were ignored, so such a client could give itself any identity."""
    ca = issue(tmp_path, "root", None, extension=of_root)
    client = issue(tmp_path, "client", ca, extension=of_client)
    admin = issue(tmp_path, "admin", client, usage="plain")
    chain = (pair.cert_file.read_bytes() for pair in (admin, client, ca))
    admin.cert_file.write_bytes(b"".join(chain))
    async with served(tmp_path, client_auth="require") as api:
        api.ca.ca_file.write_bytes(ca.cert_file.read_bytes())
        api.certificate.reload(NOW)
        shown = ("--cert", admin.cert_file, "--key", admin.key_file)
        assert (await api.curl("--insecure", "--fail", *shown) == 0) == is_accepted


def test_an_unsupported_key_is_rejected_and_the_old_one_stays(tmp_path: Path) -> None:
    pair = TestCa(tmp_path).issue("server")
    certificate = ServerCertificate(listener_tls(pair), NOW)
    certificate.http_tls()
    replace_pair(pair, issue(tmp_path, "rare", None, "ecparam -genkey -name secp256k1"))
    with pytest.raises(Invalid, match=r"security\.key_file: .* supported are keys on the curves"):
        certificate.reload(NOW)
    assert certificate.material.leaf.subject == "CN=server"
