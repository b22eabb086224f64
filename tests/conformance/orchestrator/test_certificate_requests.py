"""Signers can write the same statuses of CSRs as in a real kube-apiserver."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from pathlib import Path

REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
APPROVED = {"type": "Approved", "status": "True", "reason": "ByPolicy"}
REQUEST_PEM = (
    x509.CertificateSigningRequestBuilder()
    .subject_name(x509.Name.from_rfc4514_string("CN=ann"))
    .sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    .public_bytes(serialization.Encoding.PEM)
)


def encoded(pem: bytes) -> str:
    return base64.b64encode(pem).decode()


def outcome(response: JsonResponse) -> list[str]:
    if response.status != 200:
        return [cause["field"] for cause in response.item["details"]["causes"]]
    return [condition["reason"] for condition in response.item["status"]["conditions"]]


async def test_statuses_are_validated_alike(real: RealApiServer, tmp_path: Path) -> None:
    """Any bytes passed as the immutable certificate, and a reworded approval was rejected."""
    spec = {"request": encoded(REQUEST_PEM), "signerName": "a.io/b", "usages": ["client auth"]}
    path, valid = f"{REQUESTS}/signed", TestCa(tmp_path).ca_file.read_bytes()
    certificates = (
        b"no PEM",
        b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        valid + REQUEST_PEM,
        b"Text is allowed.\n" + valid + valid,
    )
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        for sent in (
            Request("POST", REQUESTS, {"metadata": {"name": "signed"}, "spec": spec}),
            Request("PATCH", f"{path}/approval", {"status": {"conditions": [APPROVED]}}, MERGE),
        ):
            assert (await own.send(sent)).status == real.send(sent).status
        for status in (
            *({"certificate": encoded(pem)} for pem in certificates),
            {"conditions": [{**APPROVED, "reason": "Reworded"}]},
            {"conditions": [APPROVED, {**APPROVED, "type": "Denied"}]},
            {"conditions": None},
        ):
            sent = Request("PATCH", f"{path}/status?dryRun=All", {"status": status}, MERGE)
            assert outcome(await own.send(sent)) == outcome(real.send(sent)), status
