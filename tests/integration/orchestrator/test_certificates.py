"""A colleague gets a certificate of their own, with a real kubectl."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


def request_for(key: ec.EllipticCurvePrivateKey, name: str, group: str) -> str:
    """Return the manifest of a request for a certificate."""
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, group),
            x509.NameAttribute(NameOID.COMMON_NAME, name),
        ]
    )
    signed = x509.CertificateSigningRequestBuilder(subject).sign(key, hashes.SHA256())
    spec = {
        "request": base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode(),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
    }
    kind = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest"}
    return json.dumps({**kind, "metadata": {"name": name}, "spec": spec})


def test_an_approved_user_can_log_in(server: Orchestrator, tmp_path: Path) -> None:
    """Approved requests never got a certificate, so nobody but the owner could log in."""
    key = ec.generate_private_key(ec.SECP256R1())
    server.kubectl("create", "-f", "-", given=request_for(key, "ann", "developers"))
    server.kubectl("certificate", "approve", "ann")
    certificate = ("get", "csr", "ann", "-o", "jsonpath={.status.certificate}")
    wait_until(lambda: server.kubectl(*certificate), "the certificate is signed")
    files = (tmp_path / "ann.crt", tmp_path / "ann.key")
    files[0].write_bytes(base64.b64decode(server.kubectl(*certificate)))
    files[1].write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    server.kubectl(
        "config",
        "set-credentials",
        "ann",
        f"--client-certificate={files[0]}",
        f"--client-key={files[1]}",
    )
    known = server.kubectl("auth", "whoami", "-o", "json", "--user=ann")
    user = json.loads(known)["status"]["userInfo"]
    assert user["username"] == "ann"
    assert "developers" in user["groups"]


def test_only_approvers_of_a_signer_decide(server: Orchestrator) -> None:
    """A role with the requests alone must not be enough to make certificates."""
    key = ec.generate_private_key(ec.SECP256R1())
    server.kubectl("create", "-f", "-", given=request_for(key, "eve", "developers"))
    verbs = "--verb=get,update,patch"
    resources = "certificatesigningrequests,certificatesigningrequests/approval"
    server.kubectl("create", "clusterrole", "clerk", verbs, f"--resource={resources}")
    server.kubectl("create", "clusterrolebinding", "clerk", "--clusterrole=clerk", "--user=bob")
    approve = ("certificate", "approve", "eve", "--as=bob")
    expected = 'user not permitted to approve requests with signerName "kubernetes.io/kube-api'
    wait_until(lambda: expected in server.kubectl(*approve, is_ok=False), "bob may not approve")


def test_nobody_becomes_an_administrator_by_a_request(server: Orchestrator) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    manifest = request_for(key, "mallory", "system:masters")
    rejected = server.kubectl("create", "-f", "-", given=manifest, is_ok=False)
    assert "signer with system:masters group is not allowed" in rejected
