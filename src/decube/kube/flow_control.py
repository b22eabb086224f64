"""The FlowSchemas and PriorityLevelConfigurations that every cluster has, with upstream's values.

The *mandatory* objects `exempt` and `catch-all` cannot be changed. The *suggested* ones can, once
their annotation `AUTO_UPDATE` is "false".
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.api import (
        FlowcontrolV1Subject,
        FlowSchemaSpec,
        PolicyRulesWithSubjects,
        PriorityLevelConfigurationSpec,
        ResourcePolicyRule,
    )

EXEMPT: Final = "exempt"
CATCH_ALL: Final = "catch-all"
MANDATORY_NAMES: Final = (EXEMPT, CATCH_ALL)
AUTO_UPDATE: Final = "apf.kubernetes.io/autoupdate-spec"


def default_priority_levels() -> dict[str, PriorityLevelConfigurationSpec]:
    """Return the specs of the mandatory and suggested priority levels, by name."""
    return {
        EXEMPT: {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}},
        CATCH_ALL: {
            "type": "Limited",
            "limited": {
                "nominalConcurrencyShares": 5,
                "limitResponse": {"type": "Reject"},
                "lendablePercent": 0,
            },
        },
        "system": _queuing_priority_level_spec(shares=30, lendable=33, queues=64),
        "node-high": _queuing_priority_level_spec(shares=40, lendable=25, queues=64),
        "leader-election": _queuing_priority_level_spec(
            shares=10, lendable=0, queues=16, hand_size=4
        ),
        "workload-high": _queuing_priority_level_spec(shares=40, lendable=50),
        "workload-low": _queuing_priority_level_spec(shares=100, lendable=90),
        "global-default": _queuing_priority_level_spec(shares=20, lendable=50),
    }


def default_flow_schemas() -> dict[str, FlowSchemaSpec]:
    """Return the specs of the mandatory and suggested FlowSchemas, by name."""
    everybody, nodes = (
        _group_subjects("system:unauthenticated", "system:authenticated"),
        "system:nodes",
    )
    manager, scheduler = (
        _user_subject("system:kube-controller-manager"),
        _user_subject("system:kube-scheduler"),
    )
    system_accounts: FlowcontrolV1Subject = {
        "kind": "ServiceAccount",
        "serviceAccount": {"namespace": "kube-system", "name": "*"},
    }
    probes: PolicyRulesWithSubjects = {
        "subjects": everybody,
        "nonResourceRules": [
            {"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}
        ],
    }
    elections: PolicyRulesWithSubjects = {
        "subjects": [manager, scheduler, system_accounts],
        "resourceRules": [_policy_rule_for_leases("get", "create", "update")],
    }
    heartbeats: PolicyRulesWithSubjects = {
        "subjects": _group_subjects(nodes),
        "resourceRules": [
            _resource_policy_rule("", "nodes", "nodes/status"),
            _policy_rule_for_leases("*"),
        ],
    }
    accounts = _group_subjects("system:serviceaccounts")
    return {
        EXEMPT: _flow_schema_spec(
            EXEMPT, 1, "", _rule_matching_all_requests(_group_subjects("system:masters"))
        ),
        "probes": _flow_schema_spec(EXEMPT, 2, "", probes),
        "system-leader-election": _flow_schema_spec("leader-election", 100, "ByUser", elections),
        "system-node-high": _flow_schema_spec("node-high", 400, "ByUser", heartbeats),
        "system-nodes": _flow_schema_spec(
            "system", 500, "ByUser", _rule_matching_all_requests(_group_subjects(nodes))
        ),
        "kube-controller-manager": _flow_schema_spec(
            "workload-high", 800, "ByNamespace", _rule_matching_all_requests([manager])
        ),
        "kube-scheduler": _flow_schema_spec(
            "workload-high", 800, "ByNamespace", _rule_matching_all_requests([scheduler])
        ),
        "kube-system-service-accounts": _flow_schema_spec(
            "workload-high", 900, "ByNamespace", _rule_matching_all_requests([system_accounts])
        ),
        "service-accounts": _flow_schema_spec(
            "workload-low", 9000, "ByUser", _rule_matching_all_requests(accounts)
        ),
        "global-default": _flow_schema_spec(
            "global-default", 9900, "ByUser", _rule_matching_all_requests(everybody)
        ),
        CATCH_ALL: _flow_schema_spec(
            CATCH_ALL, 10000, "ByUser", _rule_matching_all_requests(everybody)
        ),
    }


def _queuing_priority_level_spec(
    *, shares: int, lendable: int, queues: int = 128, hand_size: int = 6
) -> PriorityLevelConfigurationSpec:
    return {
        "type": "Limited",
        "limited": {
            "nominalConcurrencyShares": shares,
            "limitResponse": {
                "type": "Queue",
                "queuing": {"queues": queues, "handSize": hand_size, "queueLengthLimit": 50},
            },
            "lendablePercent": lendable,
        },
    }


def _flow_schema_spec(
    level: str, precedence: int, distinguisher: str, rule: PolicyRulesWithSubjects
) -> FlowSchemaSpec:
    spec: FlowSchemaSpec = {
        "priorityLevelConfiguration": {"name": level},
        "matchingPrecedence": precedence,
    }
    if distinguisher:
        spec["distinguisherMethod"] = {"type": distinguisher}
    return {**spec, "rules": [rule]}


def _rule_matching_all_requests(subjects: list[FlowcontrolV1Subject]) -> PolicyRulesWithSubjects:
    return {
        "subjects": subjects,
        "resourceRules": [_resource_policy_rule("*", "*")],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }


def _resource_policy_rule(group: str, *resources: str) -> ResourcePolicyRule:
    return {
        "verbs": ["*"],
        "apiGroups": [group],
        "resources": list(resources),
        "clusterScope": True,
        "namespaces": ["*"],
    }


def _policy_rule_for_leases(*verbs: str) -> ResourcePolicyRule:
    return {
        "verbs": list(verbs),
        "apiGroups": ["coordination.k8s.io"],
        "resources": ["leases"],
        "namespaces": ["*"],
    }


def _group_subjects(*names: str) -> list[FlowcontrolV1Subject]:
    return [{"kind": "Group", "group": {"name": name}} for name in names]


def _user_subject(name: str) -> FlowcontrolV1Subject:
    return {"kind": "User", "user": {"name": name}}
