"""Pods and disruption budgets on a node that a test drains, and the least role for a drain."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from tests.support.orchestrator.server import Orchestrator

NODE: Final = "simulated-0"
CORDON_RULES: Final = (
    {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "patch"]},
    {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]},
)
DRAIN_RULES: Final = (
    *CORDON_RULES,
    {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]},
)


def apply(server: Orchestrator, *objects: object) -> None:
    """Create or change objects as the administrator."""
    listed = {"apiVersion": "v1", "kind": "List", "items": objects}
    server.kubectl("apply", "-f", "-", given=json.dumps(listed))


def role(name: str, rules: object) -> dict[str, Any]:
    """Return a ClusterRole."""
    kind = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    return {**kind, "metadata": {"name": name}, "rules": rules}


def pod(name: str, node: str = NODE) -> dict[str, Any]:
    """Return a pod without a controller."""
    spec = {"nodeName": node, "containers": [{"name": "main", "image": "any"}]}
    metadata = {"name": name, "labels": {"app": name}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def budget(name: str, app: str) -> dict[str, Any]:
    """Return a budget that keeps the only pod of an application."""
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": app}}}
    kind = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget"}
    return {**kind, "metadata": {"name": name}, "spec": spec}


def add_protected_pod(server: Orchestrator) -> None:
    """Add the pod `held`, which the budget `held` protects, and the pod `free`."""
    apply(server, pod("held"), pod("free"), budget("held", "held"))
    server.kubectl("wait", "pdb/held", "--for=jsonpath={.status.currentHealthy}=1")


def pods_on_node(server: Orchestrator) -> list[str]:
    """Return the names of the node's pods."""
    selector = f"--field-selector=spec.nodeName={NODE}"
    return server.kubectl("get", "pods", selector, "-o=jsonpath={..metadata.name}").split()


def is_cordoned(server: Orchestrator) -> bool:
    """Return whether the node accepts no new pods."""
    return server.kubectl("get", "node", NODE, "-o=jsonpath={.spec.unschedulable}") == "true"
