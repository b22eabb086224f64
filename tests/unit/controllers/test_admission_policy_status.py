"""Warnings about the types in ValidatingAdmissionPolicies."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.controllers import cluster

from decube.kube.kinds import VALIDATING_ADMISSION_POLICIES
from decube.registry.options import WriteOptions

DEPLOYMENTS = {
    "apiGroups": ["apps"],
    "apiVersions": ["v1"],
    "operations": ["*"],
    "resources": ["deployments"],
}


@pytest.mark.parametrize("rule", [{}, {"apiGroups": [""], "resources": ["Deployment"]}])
async def test_a_policy_shows_which_expressions_have_wrong_types(rule: dict[str, object]) -> None:
    """`status.typeChecking` stayed empty, later only for a rule without a group or the plural."""
    rules = [
        {"expression": "object.spec.replicas < 5 && object.metadata.labels['a'] == 'b'"},
        {"expression": "object.spec.replica > 1"},
        {"expression": "object.spec.template.spec.containers.all(c, c.image == 1)"},
        {"expression": "params.data.all(k, k != '') && request.dryRun"},
    ]
    spec = {
        "matchConstraints": {"resourceRules": [DEPLOYMENTS | rule]},
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": rules,
    }
    async with cluster() as found:
        policy = {"metadata": {"name": "size"}, "spec": spec}
        await found.registry.create(VALIDATING_ADMISSION_POLICIES, policy, WriteOptions())
        await found.until(
            lambda: any(
                "observedGeneration" in policy["status"]
                for policy in found.all(VALIDATING_ADMISSION_POLICIES)
            ),
            "the policy is checked",
        )
        (checked,) = found.all(VALIDATING_ADMISSION_POLICIES)
    status = checked["status"]
    assert status["observedGeneration"] == checked["metadata"]["generation"]
    first, second = status["typeChecking"]["expressionWarnings"]
    assert first == {
        "fieldRef": "spec.validations[1].expression",
        "warning": "apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'replica'\n"
        " | object.spec.replica > 1\n | ...........^\n",
    }
    assert second["fieldRef"] == "spec.validations[2].expression"
    assert "found no matching overload for '_==_' applied to '(string, int)'" in second["warning"]
