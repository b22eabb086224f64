"""Roles and bindings are stored in Kubernetes' form, and checked like there."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.access.policies import Access, access_over, bind, meta, rule, subjects
from tests.support.store.backends import embedded

from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    ROLE_BINDINGS,
    ROLES,
    with_default_api_groups,
)
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import (
    AggregationRule,
    AnyBinding,
    AnyRole,
    ClusterRole,
    ClusterRoleBinding,
    Role,
    RoleBinding,
    RoleRef,
    Subject,
)
from decube.kit.errors import Invalid
from decube.model.selector import LabelExpression, LabelSelector
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.objects.kind import Kind

RULE = rule("get", "pods")
VIEW = RoleRef("ClusterRole", "view")


async def stored(access: Access, key: str) -> dict[str, object]:
    result = await access.store.range(RangeRequest(range=KeyRange(key.encode())))
    content: dict[str, object] = json.loads(result.kvs[0].value)
    del content["metadata"]
    return content


async def test_objects_have_the_keys_and_the_json_of_kubernetes() -> None:
    async with embedded() as store, access_over(store) as access:
        urls = Rule(("get",), non_resource_urls=("/x",))
        await access.create(
            ClusterRole(meta("system:a"), rules=(rule("get", "pods", "web"), urls)),
            bind("system:a", "jane", "account:ci/builder", namespace="team"),
        )
        root = "/decube/kubernetes/rbac.authorization.k8s.io"
        assert await stored(access, f"{root}/clusterroles/system:a") == {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRole",
            "rules": [
                {
                    "verbs": ["get"],
                    "apiGroups": [""],
                    "resources": ["pods"],
                    "resourceNames": ["web"],
                },
                {"verbs": ["get"], "nonResourceURLs": ["/x"]},
            ],
        }
        key = f"{root}/rolebindings/team/system:a-jane-account:ci-builder"
        group = "rbac.authorization.k8s.io"
        assert await stored(access, key) == {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "roleRef": {"kind": "ClusterRole", "name": "system:a", "apiGroup": group},
            "subjects": [
                {"kind": "User", "name": "jane", "apiGroup": group},
                {"kind": "ServiceAccount", "name": "builder", "namespace": "ci"},
            ],
        }


def test_lists_can_be_null_as_programs_in_go_write_them() -> None:
    text = b'{"metadata": {"name": "a"}, "rules": null, "aggregationRule": null}'
    CLUSTER_ROLES.check(msgspec.json.decode(text, type=ClusterRole))


@pytest.mark.parametrize(
    ("kind", "item", "reason"),
    [
        (ROLES, Role(meta("a/b", "x")), "metadata.name"),
        (ROLES, Role(meta("a")), "metadata.namespace is empty"),
        (CLUSTER_ROLES, ClusterRole(meta("a", "x")), "metadata.namespace is only for"),
        (ROLES, Role(meta("a", "x"), rules=(Rule(),)), "rules[0].verbs is empty"),
        (ROLES, Role(meta("a", "x"), rules=(RULE, Rule(("get",)))), "rules[1].apiGroups is empty"),
        (ROLES, Role(meta("a", "x"), rules=(Rule(("get",), ("",)),)), "rules[0].resources is"),
        (
            ROLES,
            Role(meta("a", "x"), rules=(Rule(("get",), non_resource_urls=("/x",)),)),
            "rules[0].nonResourceURLs is only for a ClusterRole",
        ),
        (
            CLUSTER_ROLES,
            ClusterRole(meta("a"), rules=(Rule(("get",), ("",), non_resource_urls=("/x",)),)),
            "cannot be in a rule with resources",
        ),
        (
            CLUSTER_ROLES,
            ClusterRole(
                meta("a"),
                rules=(rule(" ".join(map(str, range(101))), " ".join(map(str, range(100)))),),
            ),
            "rules[0] allows more than 10000 combinations",
        ),
        (
            CLUSTER_ROLES,
            ClusterRole(meta("a"), aggregation_rule=AggregationRule()),
            "aggregationRule.clusterRoleSelectors is empty",
        ),
        (
            CLUSTER_ROLES,
            ClusterRole(
                meta("a"),
                aggregation_rule=AggregationRule(
                    (LabelSelector(match_expressions=(LabelExpression("a", "Near"),)),)
                ),
            ),
            "clusterRoleSelectors[0].matchExpressions[0].operator 'Near' is not one of In",
        ),
        (ROLE_BINDINGS, RoleBinding(meta("a", "x")), "roleRef.kind is ''"),
        (
            CLUSTER_ROLE_BINDINGS,
            ClusterRoleBinding(meta("a"), role_ref=RoleRef("Role", "b")),
            "roleRef.kind is 'Role', not ClusterRole",
        ),
        (
            CLUSTER_ROLE_BINDINGS,
            ClusterRoleBinding(meta("a"), role_ref=VIEW, subjects=subjects("account:builder")),
            "subjects[0].namespace is empty",
        ),
        (
            ROLE_BINDINGS,
            RoleBinding(meta("a", "x"), role_ref=VIEW, subjects=(Subject("Robot", "r2"),)),
            "subjects[0].kind is 'Robot', not User, Group or ServiceAccount",
        ),
        (
            ROLE_BINDINGS,
            RoleBinding(meta("a", "x"), role_ref=VIEW, subjects=(Subject("User", "a", "b"),)),
            "subjects[0].apiGroup is 'b'",
        ),
    ],
)
def test_an_invalid_object_is_rejected_with_its_field(
    kind: Kind[AnyRole] | Kind[AnyBinding], item: AnyRole | AnyBinding, reason: str
) -> None:
    with pytest.raises(Invalid) as rejected:
        kind.check(item)  # type: ignore[arg-type]
    assert reason in rejected.value.message


def test_subjects_get_the_api_group_that_kubernetes_adds() -> None:
    given = RoleBinding(meta("a", "x"), role_ref=VIEW, subjects=(Subject("User", "jane"),))
    assert with_default_api_groups(given).subjects == subjects("jane")
    complete = with_default_api_groups(given)
    assert with_default_api_groups(complete) is complete
