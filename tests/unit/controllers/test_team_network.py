"""A team's isolation keeps its published ports open, and undoes no other policy."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from tests.support.orchestrator.controllers import snapshot_of

from decube.agent.network.policy_chains import (
    PodLabelsAndIps,
    parse_network_policy,
    plan_chains_for_isolated_pods,
)
from decube.controllers.runtime.plan import CreateStep, DeleteStep, UpdateStep
from decube.controllers.team_network import TeamNetworkController
from decube.kube.teams.fallback import effective_policies
from decube.kube.teams.network import team_policy

NOW = datetime(2026, 1, 1, tzinfo=UTC)
TEAM: Any = team_policy("shop")
TEAM["metadata"]["uid"] = "1"
IP = "10.244.0.2"


def service(**spec: object) -> dict[str, Any]:
    ports = [{"port": 80, "targetPort": "http", "protocol": "TCP"}]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": ports, **spec},
    }


def steps(*objects: dict[str, Any]) -> list[Any]:
    return TeamNetworkController().plan(TEAM, snapshot_of(NOW, TEAM, *objects)).steps


def test_a_policy_follows_each_published_service() -> None:
    (creation,) = steps(service())
    assert isinstance(creation, CreateStep)
    policy = creation.obj
    assert policy["spec"]["ingress"] == [{"ports": [{"port": "http", "protocol": "TCP"}]}]
    policy["metadata"]["uid"] = "2"
    assert steps(service(), policy) == []
    assert list(map(type, steps(service(selector={"app": "new"}), policy))) == [UpdateStep]
    assert list(map(type, steps(service(type="ClusterIP"), policy))) == [DeleteStep]
    assert steps(service(selector={"decube.io/application": "a"})) == []


def rules_for(labels: dict[str, str], *policies: Any) -> int | None:  # noqa: ANN401 - JSON
    """Return the number of rules that admit connections to a pod; None if all are admitted."""
    parsed = [policy for policy in map(parse_network_policy, policies) if policy]
    chains = plan_chains_for_isolated_pods([PodLabelsAndIps("shop", labels, (IP,))], parsed)
    return len(chains["arriving"][IP].expressions) if chains["arriving"] else None


@pytest.mark.parametrize(("direction", "rules"), [("Ingress", 0), ("Egress", 3)])
def test_the_policy_of_a_team_yields_to_one_for_ingress(direction: str, rules: int) -> None:
    """Policies add up, so it would have opened a database to the whole namespace."""
    closed = {"metadata": {"namespace": "shop"}, "spec": {"policyTypes": [direction]}}
    assert (rules_for({}, TEAM), rules_for({}, TEAM, closed)) == (3, rules)
    assert (TEAM in effective_policies([TEAM, closed])) is bool(rules)


def test_the_policy_of_a_team_selects_no_pod_of_an_application() -> None:
    assert rules_for({"decube.io/application": "shop"}, TEAM) is None
