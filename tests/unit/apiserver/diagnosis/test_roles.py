"""Rules of roles that grant nothing, and correct ones that look alike."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.diagnosis import Json, Stored, evaluator_of, stored
from tests.unit.apiserver.diagnosis.test_mistakes import ACCOUNT, binding

from decube.apiserver.diagnosis.denied_request import DeniedRequest
from decube.kube import kinds


def rule(groups: str, resources: str) -> Json:
    return {"apiGroups": groups.split(","), "resources": resources.split(","), "verbs": ["list"]}


def role(*rules: Json) -> Stored:
    return stored(kinds.ROLES, "reader", rules=list(rules))


@pytest.mark.parametrize(
    ("rules", "step"),
    [
        ([rule("", "pods,deployments")], 'the API group "apps"'),
        ([rule("apps", "pods/log")], 'the API group ""'),
        ([rule("v1", "pods")], 'the API group ""'),
        ([rule("", "pod")], "the resource pods"),
        ([rule(",apps", "pods,deployments")], ""),
        ([rule("*", "deployments"), rule("apps", "*")], ""),
        ([rule("extensions", "ingresses"), rule("networking.k8s.io", "ingresses")], ""),
        ([rule("serving.knative.dev", "services"), rule("metrics.k8s.io", "pods,nodes")], ""),
        ([rule("", "endpoints,events,users"), rule("policy", "podsecuritypolicies")], ""),
    ],
)
async def test_a_wrong_group_or_a_singular_is_a_hint(rules: list[Json], step: str) -> None:
    async with evaluator_of([role(*rules)]) as evaluator:
        found = await evaluator.diagnose(kinds.ROLES, "default", "reader", lambda *_: True)
    assert found.causes == []
    assert [step in hint.next_step for hint in found.hints] == [True] * bool(step)


@pytest.mark.parametrize(
    ("verb", "resource", "root"),
    [
        ("list", "deployments.apps", "Role"),
        ("delete", "deployments.apps", "ServiceAccount"),
        ("list", "secrets", "ServiceAccount"),
    ],
)
async def test_a_rule_is_the_cause_only_of_the_request_that_it_was_meant_for(
    verb: str, resource: str, root: str
) -> None:
    async with evaluator_of([role(rule("", "deployments")), ACCOUNT, binding()]) as evaluator:
        evaluator._denied_requests = lambda _: [DeniedRequest(verb, resource, "default", "")]
        found = await evaluator.diagnose(kinds.SERVICE_ACCOUNTS, "default", "web", lambda *_: True)
    assert found.causes[-1].kind == root
