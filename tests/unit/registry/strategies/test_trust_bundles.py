"""Bundles of certificates that pods trust."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import built_in_kind
from decube.registry.strategies.lookup import strategy_for_kind

STRATEGY = strategy_for_kind(built_in_kind("certificates.k8s.io/v1", "ClusterTrustBundle"))
VALIDITY = Validity(datetime(2026, 1, 1, tzinfo=UTC), timedelta(days=1))
CA = create_root_ca("a", VALIDITY)
LEAF = issue_certificate(CA.signer(), LeafRequest("b", (), server=False, client=True), VALIDITY)
ROOT = CA.certificate.decode()


def bundle(name: str, signer: str = "", text: str = ROOT) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": text}}


@pytest.mark.parametrize(
    ("name", "signer", "problem"),
    [
        ("roots", "", ""),
        ("example.com:web:roots", "example.com/web", ""),
        ("example.com:web:roots", "", "without signer name"),
        ("roots", "example.com/web", "must be named with prefix example.com:web:"),
        ("example.com:web:Roots", "example.com/web", "lowercase RFC 1123 subdomain"),
    ],
)
def test_the_name_begins_with_that_of_the_signer(name: str, signer: str, problem: str) -> None:
    """Bundles of signers were rejected, because their names have colons."""
    errors = FieldErrorList()
    assert STRATEGY.validate_name(name) == ""
    STRATEGY.validate_create(bundle(name, signer), errors)
    assert [problem in str(error) for error in errors] == [True] * bool(problem)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "at least one trust anchor"),
        ("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "parse as X.509"),
        (ROOT + LEAF.certificate.decode(), "entry 1 does not have the CA bit set"),
        (ROOT + ROOT, "duplicate trust anchor (indices [0 1])"),
    ],
)
def test_a_bundle_has_ca_certificates(text: str, problem: str) -> None:
    errors = FieldErrorList()
    STRATEGY.validate_create(bundle("a", text=text), errors)
    STRATEGY.validate_update(bundle("a", text=text), bundle("a"), errors)
    assert [problem in str(error) for error in errors] == [True, True]


def test_a_bundle_keeps_its_signer() -> None:
    errors = FieldErrorList()
    STRATEGY.validate_update(bundle("a:b:c", "a/b"), bundle("a:b:c", "a/b", ""), errors)
    assert not errors
    STRATEGY.validate_update(bundle("a:b:c", "a/b"), bundle("a:b:c", "a:b"), errors)
    assert [error.field for error in errors] == ["spec.signerName"]
