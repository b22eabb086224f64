"""NetworkPolicies get the defaults and errors of Kubernetes."""

from __future__ import annotations

from typing import Any

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import built_in_kind
from decube.registry.strategies.lookup import strategy_for_kind

POLICIES = strategy_for_kind(built_in_kind("networking.k8s.io/v1", "NetworkPolicy"))


def block(cidr: str, *excepted: str) -> dict[str, Any]:
    """Return a rule for a range of addresses."""
    return {"from": [{"ipBlock": {"cidr": cidr, "except": list(excepted)}}]}


def port(**fields: object) -> dict[str, Any]:
    """Return a rule for a port."""
    return {"ports": [fields]}


def test_directions_and_protocols_have_defaults() -> None:
    """Both were missing, so other programs took such a policy for one without any effect."""
    item: dict[str, Any] = {"spec": {"podSelector": {}, "egress": [port(port=53)]}}
    POLICIES.set_defaults(item)
    assert item["spec"]["policyTypes"] == ["Ingress", "Egress"]
    assert item["spec"]["egress"][0]["ports"] == [{"port": 53, "protocol": "TCP"}]


@pytest.mark.parametrize(
    ("rule", "faults"),
    [
        (block("10.0.0.0/8", "10.1.0.0/16"), {}),
        (block("2001:db8::/64"), {}),
        (block(""), {"from[0].ipBlock.cidr": "Required value"}),
        (
            block("0.0.0.0/0 accept"),
            {
                "from[0].ipBlock.cidr": 'Invalid value: "0.0.0.0/0 accept": must be a valid CIDR '
                "value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
            },
        ),
        (
            block("10.0.0.0/8", "x", "11.0.0.0/16"),
            {
                "from[0].ipBlock.except[0]": 'Invalid value: "x": must be a valid CIDR value, '
                "(e.g. 10.9.8.0/24 or 2001:db8::/64)",
                "from[0].ipBlock.except[1]": 'Invalid value: "11.0.0.0/16": must be a strict '
                "subset of `cidr`",
            },
        ),
        ({"from": [{}]}, {"from[0]": "Required value: must specify a peer"}),
        (
            {"from": [{"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}}]},
            {"from[0]": "Forbidden: may not specify both ipBlock and another peer"},
        ),
        (port(port=80, endPort=90), {}),
        (
            port(port=80, endPort=79),
            {"ports[0].endPort": "Invalid value: 79: must be greater than or equal to `port`"},
        ),
        (
            port(port="web", endPort=79),
            {
                "ports[0].endPort": "Invalid value: 79: may not be specified when `port` is "
                "non-numeric"
            },
        ),
        (
            port(port=0),
            {"ports[0].port": "Invalid value: 0: must be between 1 and 65535, inclusive"},
        ),
        (
            port(protocol="ICMP"),
            {
                "ports[0].protocol": 'Unsupported value: "ICMP": supported values: "TCP", "UDP", '
                '"SCTP"'
            },
        ),
    ],
)
def test_rules_are_checked(rule: dict[str, Any], faults: dict[str, str]) -> None:
    """Anything was accepted."""
    errors = FieldErrorList()
    POLICIES.validate({"spec": {"podSelector": {}, "ingress": [rule]}}, errors)
    expected = {f"spec.ingress[0].{field}": text for field, text in faults.items()}
    assert {error.field: error.message for error in errors} == expected
