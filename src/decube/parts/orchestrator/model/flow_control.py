"""The FlowSchemas and PriorityLevelConfigurations that every cluster has, with upstream's values.

The *mandatory* objects `exempt` and `catch-all` cannot be changed. The *suggested* ones can, once
their annotation `AUTO_UPDATE` is "false".
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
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
        "system": _queuing_level(shares=30, lendable=33, queues=64),
        "node-high": _queuing_level(shares=40, lendable=25, queues=64),
        "leader-election": _queuing_level(shares=10, lendable=0, queues=16, hand_size=4),
        "workload-high": _queuing_level(shares=40, lendable=50),
        "workload-low": _queuing_level(shares=100, lendable=90),
        "global-default": _queuing_level(shares=20, lendable=50),
    }


def default_flow_schemas() -> dict[str, FlowSchemaSpec]:
    """Return the specs of the mandatory and suggested FlowSchemas, by name."""
    everybody, nodes = _groups("system:unauthenticated", "system:authenticated"), "system:nodes"
    manager, scheduler = _user("system:kube-controller-manager"), _user("system:kube-scheduler")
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
        "resourceRules": [_lease_rule("get", "create", "update")],
    }
    heartbeats: PolicyRulesWithSubjects = {
        "subjects": _groups(nodes),
        "resourceRules": [_resource_rule("", "nodes", "nodes/status"), _lease_rule("*")],
    }
    accounts = _groups("system:serviceaccounts")
    return {
        EXEMPT: _schema(EXEMPT, 1, "", _all_requests(_groups("system:masters"))),
        "probes": _schema(EXEMPT, 2, "", probes),
        "system-leader-election": _schema("leader-election", 100, "ByUser", elections),
        "system-node-high": _schema("node-high", 400, "ByUser", heartbeats),
        "system-nodes": _schema("system", 500, "ByUser", _all_requests(_groups(nodes))),
        "kube-controller-manager": _schema(
            "workload-high", 800, "ByNamespace", _all_requests([manager])
        ),
        "kube-scheduler": _schema("workload-high", 800, "ByNamespace", _all_requests([scheduler])),
        "kube-system-service-accounts": _schema(
            "workload-high", 900, "ByNamespace", _all_requests([system_accounts])
        ),
        "service-accounts": _schema("workload-low", 9000, "ByUser", _all_requests(accounts)),
        "global-default": _schema("global-default", 9900, "ByUser", _all_requests(everybody)),
        CATCH_ALL: _schema(CATCH_ALL, 10000, "ByUser", _all_requests(everybody)),
    }


def _queuing_level(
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


def _schema(
    level: str, precedence: int, distinguisher: str, rule: PolicyRulesWithSubjects
) -> FlowSchemaSpec:
    spec: FlowSchemaSpec = {
        "priorityLevelConfiguration": {"name": level},
        "matchingPrecedence": precedence,
    }
    if distinguisher:
        spec["distinguisherMethod"] = {"type": distinguisher}
    return {**spec, "rules": [rule]}


def _all_requests(subjects: list[FlowcontrolV1Subject]) -> PolicyRulesWithSubjects:
    return {
        "subjects": subjects,
        "resourceRules": [_resource_rule("*", "*")],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }


def _resource_rule(group: str, *resources: str) -> ResourcePolicyRule:
    return {
        "verbs": ["*"],
        "apiGroups": [group],
        "resources": list(resources),
        "clusterScope": True,
        "namespaces": ["*"],
    }


def _lease_rule(*verbs: str) -> ResourcePolicyRule:
    return {
        "verbs": list(verbs),
        "apiGroups": ["coordination.k8s.io"],
        "resources": ["leases"],
        "namespaces": ["*"],
    }


def _groups(*names: str) -> list[FlowcontrolV1Subject]:
    return [{"kind": "Group", "group": {"name": name}} for name in names]


def _user(name: str) -> FlowcontrolV1Subject:
    return {"kind": "User", "user": {"name": name}}
