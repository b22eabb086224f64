"""Tells whether a role amounts to root on the nodes, for a warning when it is granted.

It knows the usual ways, not all: a role without a warning may still be dangerous.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.types import GROUP as RBAC
from decube.access.permissions import GROUP as DECUBE
from decube.access.permissions import Permission
from decube.access.users import SERVICE_ACCOUNT_PREFIX
from decube.model.names import TEAM_LABEL
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.store.pages import has_rows
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.authorization.authorizer import Authorizer
    from decube.access.authorization.rules import Rule
    from decube.access.authorization.types import RoleRef
    from decube.store.protocol import Store

_WRITE: Final = "create update patch"
# Each entry has verbs, an API group, and resources.
_Permissions = tuple[tuple[str, str, str], ...]
_RUN_PODS: Final[_Permissions] = (
    (_WRITE, "", "pods pods/ephemeralcontainers replicationcontrollers"),
    (_WRITE, "apps", "daemonsets deployments replicasets statefulsets"),
    (_WRITE, "batch", "cronjobs jobs"),
)
_ENTER_PODS: Final[_Permissions] = (("create get", "", "pods/attach pods/exec"),)
_USE_ACCOUNTS: Final[_Permissions] = (
    *_RUN_PODS,
    *_ENTER_PODS,
    ("get list watch", "", "secrets"),
    ("create", "", "serviceaccounts/token"),
    ("impersonate", "", "serviceaccounts"),
)
_LIFT_POD_SECURITY: Final[_Permissions] = (
    ("update patch", "", "namespaces"),
    ("bind escalate", RBAC, "clusterroles roles"),
)
_CONTROL_CLUSTER: Final[_Permissions] = (
    *_USE_ACCOUNTS,
    ("bind escalate", RBAC, "clusterroles roles"),
    ("impersonate", "", "groups users"),
    ("create get", "", "nodes/proxy"),
    (_WRITE, "", "persistentvolumes"),
    (_WRITE, "admissionregistration.k8s.io", "mutatingwebhookconfigurations"),
    ("create", DECUBE, "snapshots/restore tokens"),
)
_POD_SECURITY: Final = "pod-security.kubernetes.io/enforce"


class _PartialMetadata(msgspec.Struct):
    labels: dict[str, str] = {}


class _PartialNamespace(msgspec.Struct):
    metadata: _PartialMetadata


async def find_way_to_root(
    store: Store, authorizer: Authorizer, role: RoleRef, namespace: str
) -> str:
    """Return how a role in a namespace, or with "" in all, leads to root on the nodes, or ""."""
    if not await has_rows(store, KeyRange.prefix(NAMESPACES_PREFIX), serializable=False):
        return ""  # Without the orchestrator there are no nodes.
    rules = authorizer.rules_of_role(role, namespace)
    if way := await _find_direct_way(store, rules, namespace):
        return way
    if not namespace or not _first_allowed(rules, _USE_ACCOUNTS):
        return ""
    accounts = f"user {SERVICE_ACCOUNT_PREFIX}{namespace}:"
    groups = ("group system:serviceaccounts", f"group system:serviceaccounts:{namespace}")
    for binding in list(authorizer.policies.bindings()):
        keys = (subject.key(binding.namespace) for subject in binding.subjects)
        if any(key.startswith(accounts) or key in groups for key in keys):
            bound = authorizer.rules_of_role(binding.role, binding.namespace)
            if await _find_direct_way(store, bound, binding.namespace):
                return f"it may act as a service account that has the role {binding.role.name}"
    return ""


async def _find_direct_way(store: Store, rules: Iterable[Rule], namespace: str) -> str:
    if not namespace:
        action = _first_allowed(rules, _CONTROL_CLUSTER)
        return action and f"it may {action} in the whole cluster"
    if not await _enforces_pod_security(store, namespace):
        action = _first_allowed(rules, (*_RUN_PODS, *_ENTER_PODS))
        return action and f"it may {action}, and the namespace {namespace} allows privileged pods"
    action = _first_allowed(rules, _LIFT_POD_SECURITY)
    return action and f"it may {action}, and so turn off the Pod Security of {namespace}"


async def _enforces_pod_security(store: Store, namespace: str) -> bool:
    labels = await _read_labels(store, namespace)
    return labels.get(_POD_SECURITY, "privileged") != "privileged"


async def is_team(store: Store, namespace: str) -> bool:
    """Return whether a namespace is a team's."""
    return TEAM_LABEL in await _read_labels(store, namespace)


async def _read_labels(store: Store, namespace: str) -> dict[str, str]:
    """Return the labels of a Namespace; none if it is missing or damaged."""
    key = KeyRange(NAMESPACES_PREFIX + namespace.encode())
    for row in (await store.range(RangeRequest(range=key))).kvs:
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(row.value, type=_PartialNamespace).metadata.labels
    return {}


def _first_allowed(rules: Iterable[Rule], permissions: _Permissions) -> str:
    """Return the first permission that a rule gives on any object, like `create pods`, or ""."""
    for verbs, group, resources in permissions:
        for resource in resources.split():
            for verb in verbs.split():
                permission = Permission(verb, resource, group)  # type: ignore[arg-type]
                if any(rule.applies_to(permission) for rule in rules):
                    return f"{verb} {resource}"
    return ""
