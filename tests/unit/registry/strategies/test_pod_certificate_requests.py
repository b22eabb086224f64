"""PodCertificateRequests prove their key, and get one decision that matches it."""

from __future__ import annotations

from typing import Any

import pytest
from tests.support.orchestrator.pod_signer import decided_status, issued_status

from decube.agent.volumes.pod_certificate_keys import generate_key_and_stub_csr
from decube.kube.field_errors import FieldErrorList
from decube.kube.validation.volumes import validate_volumes
from decube.registry.strategies.pod_certificate_requests import PodCertificateRequestStrategy

Object = dict[str, Any]
STRATEGY = PodCertificateRequestStrategy()
SIGNER = {"signerName": "example.com/a"}
CERTIFICATE = {**SIGNER, "keyType": "ED25519", "keyPath": "key"}


def request(key_type: str = "ECDSAP256", **spec: object) -> Object:
    names = {
        f"{owner}{field}": "a"
        for owner in ("pod", "serviceAccount", "node")
        for field in ("Name", "UID")
    }
    proof = generate_key_and_stub_csr(key_type)[1]
    item = {"spec": {**SIGNER, **names, "stubPKCS10Request": proof, **spec}, "status": {}}
    STRATEGY.set_defaults(item)
    return item


def create_errors(item: Object) -> list[str]:
    errors = FieldErrorList()
    STRATEGY.validate_create(item, errors)
    return [error.field for error in errors]


def status_errors(old: Object, status: Object) -> str:
    errors = FieldErrorList()
    STRATEGY.validate_status_update({**old, "status": status}, old, errors)
    return str(errors) if errors else ""


@pytest.mark.parametrize("key_type", ["ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"])
def test_the_keys_of_agents_are_accepted_and_issued(key_type: str) -> None:
    item = request(key_type)
    assert create_errors(item) == []
    assert not status_errors(item, issued_status(item))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("signerName", "a/b"),
        ("podUID", ""),
        ("maxExpirationSeconds", 3599),
        ("stubPKCS10Request", "AAAA"),
        ("unverifiedUserAnnotations", {"plain": ""}),
    ],
)
def test_an_invalid_request_is_rejected(field: str, value: object) -> None:
    assert create_errors(request(**{field: value})) == [f"spec.{field}"]


def test_a_decision_fits_the_request_and_is_final() -> None:
    item, denied = request(), decided_status("Denied")
    issued = issued_status(item)
    assert "requested public key" in status_errors(item, issued_status(request()))
    assert "<= spec.maxExpirationSeconds" in status_errors(item, issued_status(item, 86401))
    assert "10 minutes before" in status_errors(
        item, issued | {"beginRefreshAt": issued["notAfter"]}
    )
    assert "must be empty" in status_errors(item, issued | denied)
    assert not status_errors(item, denied)
    assert "immutable after" in status_errors({**item, "status": denied}, issued)


@pytest.mark.parametrize(
    ("kind", "source", "expected"),
    [
        ("podCertificate", CERTIFICATE | {"maxExpirationSeconds": 7862401}, "must be <= 7862400"),
        ("podCertificate", CERTIFICATE | {"keyType": "RSA1024"}, "Unsupported value"),
        ("podCertificate", CERTIFICATE | {"certificateChainPath": "key"}, "duplicate paths"),
        ("podCertificate", CERTIFICATE | {"keyPath": "../key"}, "must not contain '..'"),
        ("clusterTrustBundle", {**SIGNER, "name": "a", "path": "ca"}, "only one of"),
        ("clusterTrustBundle", {"name": "a", "path": "/ca"}, "must be a relative path"),
    ],
)
def test_an_invalid_projection_is_rejected(kind: str, source: Object, expected: str) -> None:
    errors = FieldErrorList()
    validate_volumes([{"name": "a", "projected": {"sources": [{kind: source}]}}], "volumes", errors)
    assert len(errors) == 1
    assert expected in str(errors)
