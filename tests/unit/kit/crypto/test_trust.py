"""TLS clients accept the certificates that Go accepts, on every version of Python."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.tools import ROOT

from decube.kit.crypto.ca import key_pem

if TYPE_CHECKING:
    from pathlib import Path

# Prints for each file whether a client that trusts it accepts the server.
HANDSHAKES = """
import contextlib, pathlib, ssl, sys
from decube.kit.crypto.trust import client_context

serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
serving.load_cert_chain(sys.argv[1])
for file in sys.argv[2:]:
    requests, responses = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = client_context("# Főtanúsítvány\\n" + pathlib.Path(file).read_text())
    client = context.wrap_bio(responses, requests, server_hostname="server")
    try:
        for side in (client, serving.wrap_bio(requests, responses, server_side=True), client):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        print("accepted" if client.version() else "unfinished")
    except ssl.SSLCertVerificationError:
        print("rejected")
"""


def write_bare_certificates(directory: Path, issuers: dict[str, str]) -> None:
    """Write certificates as old scripts make them: without key usages or key identifiers."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in issuers}
    for name, issuer in issuers.items():
        extension = (
            x509.SubjectAlternativeName([x509.DNSName(name)])
            if name == "server"
            else x509.BasicConstraints(ca=True, path_length=None)
        )
        certificate = (
            x509.CertificateBuilder(serial_number=1, public_key=keys[name].public_key())
            .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
            .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
            .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
            .not_valid_after(datetime(2100, 1, 1, tzinfo=UTC))
            .add_extension(extension, critical=False)
            .sign(keys[issuer], hashes.SHA256())
        )
        (directory / name).write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    chain = b"".join((directory / name).read_bytes() for name in ("server", "intermediate"))
    (directory / "chain").write_bytes(key_pem(keys["server"]) + chain)


def test_any_certificate_of_a_bare_chain_can_be_trusted(tmp_path: Path) -> None:
    """By default, Python rejects such CAs."""
    issuers = {"root": "root", "intermediate": "root", "server": "intermediate", "other": "other"}
    write_bare_certificates(tmp_path, issuers)
    files = (tmp_path / name for name in ("chain", *issuers))
    command = [sys.executable, "-B", "-c", HANDSHAKES, *files]
    output = subprocess.check_output(command, cwd=ROOT / "src", text=True)
    assert output.split() == ["accepted", "accepted", "accepted", "rejected"]


def test_conda_trusts_the_authorities_of_the_machine(tmp_path: Path) -> None:
    """Its OpenSSL reads only a bundle of its own, which lacks the CA of a company."""
    write_bare_certificates(tmp_path, {"server": "intermediate", "intermediate": "intermediate"})
    (tmp_path / "ssl").mkdir()
    (tmp_path / "ssl/cert.pem").touch()
    program = (
        "import sys; from decube.kit.crypto import trust; "
        "sys.base_prefix, *trust._SYSTEM_BUNDLES = sys.argv[1:]; "
        "print(trust.client_context().get_ca_certs())"
    )
    paths = (tmp_path, tmp_path / "absent", tmp_path / "intermediate")
    command = [sys.executable, "-B", "-c", program, *paths]
    assert "'intermediate'" in subprocess.check_output(command, cwd=ROOT / "src", env={}, text=True)


def test_no_client_has_the_defaults_of_python() -> None:
    files = (ROOT / "src").rglob("*.py")
    users = [file.name for file in files if b"create_default_context" in file.read_bytes()]
    assert users == ["trust.py"], "take the context from decube.kit.crypto.trust"
