"""Bundles of certificates that pods trust."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from decube.kit.certificate_authority import LeafRequest, Validity, issue, make_authority
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.strategies.lookup import strategy_of

RULES = strategy_of(kind_of("certificates.k8s.io/v1", "ClusterTrustBundle"))
VALIDITY = Validity(datetime(2026, 1, 1, tzinfo=UTC), timedelta(days=1))
AUTHORITY = make_authority("a", VALIDITY)
LEAF = issue(AUTHORITY.signer(), LeafRequest("b", (), server=False, client=True), VALIDITY)
ROOT = AUTHORITY.certificate.decode()


def bundle(name: str, signer: str = "", text: str = ROOT) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": text}}


@pytest.mark.parametrize(
    ("name", "signer", "fault"),
    [
        ("roots", "", ""),
        ("example.com:web:roots", "example.com/web", ""),
        ("example.com:web:roots", "", "without signer name"),
        ("roots", "example.com/web", "must be named with prefix example.com:web:"),
        ("example.com:web:Roots", "example.com/web", "lowercase RFC 1123 subdomain"),
    ],
)
def test_the_name_begins_with_that_of_the_signer(name: str, signer: str, fault: str) -> None:
    """Bundles of signers were refused, because their names have colons."""
    causes = FieldErrors()
    assert RULES.validate_name(name) == ""
    RULES.validate_create(bundle(name, signer), causes)
    assert [fault in str(cause) for cause in causes] == [True] * bool(fault)


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("", "at least one trust anchor"),
        ("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "parse as X.509"),
        (ROOT + LEAF.certificate.decode(), "entry 1 does not have the CA bit set"),
        (ROOT + ROOT, "duplicate trust anchor (indices [0 1])"),
    ],
)
def test_a_bundle_has_authorities(text: str, fault: str) -> None:
    causes = FieldErrors()
    RULES.validate_create(bundle("a", text=text), causes)
    RULES.validate_update(bundle("a", text=text), bundle("a"), causes)
    assert [fault in str(cause) for cause in causes] == [True, True]


def test_a_bundle_keeps_its_signer() -> None:
    causes = FieldErrors()
    RULES.validate_update(bundle("a:b:c", "a/b"), bundle("a:b:c", "a/b", ""), causes)
    assert not causes
    RULES.validate_update(bundle("a:b:c", "a/b"), bundle("a:b:c", "a:b"), causes)
    assert [cause.field for cause in causes] == ["spec.signerName"]
