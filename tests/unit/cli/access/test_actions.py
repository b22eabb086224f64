"""Actions as people write them."""

from __future__ import annotations

import pytest
from tools.permission_tables import routes

from decube.access.permissions import PUBLIC
from decube.cli.access.actions import GROUPS, access_review_query


@pytest.mark.parametrize(
    ("typed", "resource", "group", "namespace"),
    [
        ("pods", "pods", "", "default"),
        ("pods/log", "pods/log", "", "default"),
        ("leases", "leases", "decube", ""),
        ("snapshots/restore", "snapshots/restore", "decube", ""),
        ("leases.coordination.k8s.io", "leases", "coordination.k8s.io", "default"),
        ("deployments.apps/scale", "deployments/scale", "apps", "default"),
        ("clusterroles", "clusterroles", "rbac.authorization.k8s.io", ""),
    ],
)
def test_a_resource_has_its_usual_group_and_namespace(
    typed: str, resource: str, group: str, namespace: str
) -> None:
    found = access_review_query("get", typed, "", None)
    assert (found["resource"], found["api_group"], found["namespace"]) == (
        resource,
        group,
        namespace,
    )


def test_each_resource_of_a_route_can_be_written_without_its_group() -> None:
    expected = {needed.permission for _, _, needed in routes()} - {PUBLIC}
    for permission in expected:
        if not permission.group.startswith("auth"):
            plain = permission.resource.partition("/")[0]
            assert GROUPS.get(plain, "") == permission.group, permission


@pytest.mark.parametrize(
    ("verb", "resource", "is_known"),
    [
        ("delte", "pods", False),
        ("post", "pods", False),
        ("list", "/metrics", False),
        ("delete", "pods", True),
        ("*", "pods", True),
        ("approve", "signers", True),
        ("post", "/metrics", True),
    ],
)
def test_an_unknown_verb_gets_a_warning(
    verb: str, resource: str, capsys: pytest.CaptureFixture[str], *, is_known: bool
) -> None:
    """`who-can delte pods` listed only the administrators, as if nobody else could delete."""
    assert access_review_query(verb, resource, "", None)["verb"] == verb
    assert ("not a known verb" not in capsys.readouterr().err) == is_known
