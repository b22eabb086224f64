"""Kinds with few rules get the errors of Kubernetes."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest

from decube.access.users import User
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import built_in_kind
from decube.registry.strategies.lookup import strategy_for_kind

ADDRESSES = strategy_for_kind(built_in_kind("networking.k8s.io/v1", "IPAddress"))
RANGES = strategy_for_kind(built_in_kind("networking.k8s.io/v1", "ServiceCIDR"))
REQUESTS = strategy_for_kind(built_in_kind("certificates.k8s.io/v1", "CertificateSigningRequest"))


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("10.9.8.7", ""),
        ("fe80::42:1dff:fe84:f9e2", ""),
        ("2001:DB8::1", 'must be in canonical form ("2001:db8::1")'),
        ("web", "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"),
    ],
)
def test_an_address_is_its_name(name: str, problem: str) -> None:
    """Names of IPv6 addresses were rejected, because they have colons."""
    assert ADDRESSES.validate_name(name) == problem


def test_an_address_belongs_to_one_object() -> None:
    errors = FieldErrorList()
    ADDRESSES.validate_create({"spec": {}}, errors)
    item = {"spec": {"parentRef": {"resource": "services", "name": "a"}}}
    other = {"spec": {"parentRef": {"resource": "services", "name": "b"}}}
    ADDRESSES.validate_update(item, item, errors)
    ADDRESSES.validate_update(item, other, errors)
    assert [error.field for error in errors] == ["spec.parentRef", "spec.parentRef"]


@pytest.mark.parametrize(
    ("ranges", "fields"),
    [
        (["10.0.0.0/8", "2001:db8::/64"], []),
        ([], ["spec.cidrs"]),
        (["10.0.0.1/8"], ["spec.cidrs[0]"]),
        (["10.0.0.0/8", "11.0.0.0/8"], ["spec.cidrs"]),
    ],
)
def test_a_range_is_valid(ranges: list[str], fields: list[str]) -> None:
    errors = FieldErrorList()
    RANGES.validate_create({"spec": {"cidrs": ranges}}, errors)
    assert [error.field for error in errors] == fields


def request(*conditions: str) -> dict[str, Any]:
    """Return a request for a certificate with these conditions."""
    made = [{"type": name, "status": "True"} for name in conditions]
    names = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest"}
    status = {"conditions": made}
    return {**names, "metadata": {"name": "a"}, "spec": {"request": ""}, "status": status}


def test_a_request_for_a_certificate_names_its_creator() -> None:
    """The creator was missing, and clients could write another one."""
    item = request()
    item["spec"] |= {"username": "admin", "groups": ["system:masters"]}
    REQUESTS.set_requester_identity(item, User(name="mia", groups=("staff",), method="token"))
    groups = ["staff", "system:authenticated"]
    assert item["spec"] == {"request": "", "username": "mia", "groups": groups}
    changed = deepcopy(item)
    changed["spec"]["username"] = "admin"
    REQUESTS.prepare_for_update(changed, item)
    assert changed["spec"]["username"] == "mia"


def test_only_the_url_for_approvals_approves() -> None:
    """A client that could only write the status could approve its own request."""
    errors = FieldErrorList()
    REQUESTS.validate_status_update(request("Approved"), request(), errors)
    REQUESTS.validate_status_update(request("Failed"), request(), errors)
    assert [error.field for error in errors] == ["status.conditions"]
    item = request("Approved")
    REQUESTS.prepare_for_subresource_update(item, request(), "approval")
    assert item["status"]["conditions"] == request("Approved")["status"]["conditions"]


def test_the_name_of_a_role_can_have_colons() -> None:
    """Charts could not create their roles for system components."""
    strategy = strategy_for_kind(
        built_in_kind("rbac.authorization.k8s.io/v1", "ClusterRoleBinding")
    )
    assert strategy.validate_name("metrics-server:system:auth-delegator") == ""
    item = {"roleRef": {"name": "view"}, "subjects": [{"kind": "User", "name": "mia"}]}
    strategy.set_defaults(item)
    assert item == {
        "roleRef": {"name": "view", "apiGroup": "rbac.authorization.k8s.io"},
        "subjects": [{"kind": "User", "name": "mia", "apiGroup": "rbac.authorization.k8s.io"}],
    }
    errors = FieldErrorList()
    strategy.validate_against_old_object({**item, "roleRef": {"name": "admin"}}, item, errors)
    assert [error.field for error in errors] == ["roleRef"]
