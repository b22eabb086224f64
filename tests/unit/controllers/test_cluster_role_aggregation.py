"""An aggregated ClusterRole gets the rules of the roles that it selects."""

from __future__ import annotations

from tests.support.orchestrator.controllers import cluster

from decube.kube.kinds import CLUSTER_ROLES
from decube.registry.options import WriteOptions


async def test_the_rules_have_the_field_manager_of_kubernetes() -> None:
    """They had `kube-controller-manager`, so tools that ignore them by manager saw a drift."""
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    aggregation = {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}
    async with cluster() as found:
        for role in (
            {"metadata": {"name": "part", "labels": {"a": "b"}}, "rules": rules},
            {"metadata": {"name": "all"}, "aggregationRule": aggregation},
        ):
            await found.registry.create(CLUSTER_ROLES, role, WriteOptions(manager="test"))
        await found.until(
            lambda: [role.get("rules") for role in found.all(CLUSTER_ROLES)] == [rules, rules],
            "the rules are copied",
        )
        role = await found.registry.get(CLUSTER_ROLES, "", "all")
    managers = {entry["manager"] for entry in role["metadata"]["managedFields"]}
    assert managers == {"test", "clusterrole-aggregation-controller"}
