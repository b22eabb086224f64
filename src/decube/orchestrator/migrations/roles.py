"""Asks for the review of roles and bindings that grant more than when they were written.

Only their authors know what they meant, so these keep their effect.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

from decube.access.authorization.empty_selectors import COLLECTS_ALL_RULES, has_empty_selector
from decube.access.authorization.kubernetes_policies import read_kubernetes_policies
from decube.kube.kinds import CLUSTER_ROLES
from decube.kube.metadata import key_of, metadata_of, name_of, namespace_of
from decube.orchestrator.migrations.origin import user_writes
from decube.orchestrator.migrations.planning import plan_mark
from decube.registry.upgrade_marks import REVIEW

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.authorization.types import AnyBinding
    from decube.kube.api import ClusterRole, PolicyRule, RoleBinding
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject
    from decube.orchestrator.migrations.planning import Change, MigrationContext

_OLD_DEFAULT_ROLES: Final = ("system:auth-delegator", "extension-apiserver-authentication-reader")
"""Release a9347073 had these, with the same rules."""
_NEW_DEFAULT_ROLE: Final = "system:controller:ttl-controller"
_NODE_SUBRESOURCES: Final = {"proxy": "the pods and /var/log", "log": "/var/log"}


def plan_binding(
    kind: ResourceKind, binding: RoleBinding, context: MigrationContext
) -> Change | None:
    """Mark a binding that gives a user's subjects one of Kubernetes' default roles."""
    reference = binding["roleRef"]
    name = reference["name"]
    role = namespace_of(binding) if reference["kind"] == "Role" else "", name
    if name in _OLD_DEFAULT_ROLES or role not in _default_role_keys():
        return None
    if _is_younger_than_default_roles(binding, context):
        return None
    subjects = {(subject["kind"], subject["name"]) for subject in binding.get("subjects") or ()}
    if subjects <= _default_subjects().get(key_of(binding), set()):
        return None
    message = f"was written before Kubernetes' default role {name} existed, and now grants it"
    return plan_mark(kind, binding, REVIEW, message)


def plan_cluster_role(
    kind: ResourceKind, role: ClusterRole, context: MigrationContext
) -> Change | None:
    """Mark a ClusterRole that reads the files of nodes, or aggregates all other roles."""
    if ("", name_of(role)) in _default_role_keys():
        return None  # Its bindings are marked.
    if _is_younger_than_default_roles(role, context):
        return None
    message = "; it ".join(_describe_wider_grants(role))
    return plan_mark(kind, role, REVIEW, message) if message else None


def _is_younger_than_default_roles(obj: AnyObject, context: MigrationContext) -> bool:
    """Return whether an object is new in an old store: a restore in place keeps current roles."""
    role = context.related.get((CLUSTER_ROLES, ("", _NEW_DEFAULT_ROLE)))
    if role is None or user_writes(role):
        return False
    created = metadata_of(obj).get("creationTimestamp") or ""
    return created > (metadata_of(role).get("creationTimestamp") or "")


def _describe_wider_grants(role: ClusterRole) -> Iterator[str]:
    if "aggregationRule" in role:
        if has_empty_selector(role):
            yield COLLECTS_ALL_RULES
        return  # Its rules are those of other roles.
    for subresource, content in _NODE_SUBRESOURCES.items():
        if any(_allows_node_subresource(rule, subresource) for rule in role.get("rules") or ()):
            yield f"has a rule for nodes/{subresource}, and so now reads {content} of nodes"


def _allows_node_subresource(rule: PolicyRule, subresource: str) -> bool:
    """Return whether a rule names a subresource. One for all resources was meant to include it."""
    return bool(
        {"get", "*"} & set(rule.get("verbs") or ())
        and {"", "*"} & set(rule.get("apiGroups") or ())
        and {f"nodes/{subresource}", f"*/{subresource}"} & set(rule.get("resources") or ())
    )


@cache
def _default_role_keys() -> frozenset[tuple[str, str]]:
    policies = read_kubernetes_policies()
    roles = (*policies.cluster_roles, *policies.roles)
    return frozenset((role.metadata.namespace, role.metadata.name) for role in roles)


@cache
def _default_subjects() -> dict[tuple[str, str], set[tuple[str, str]]]:
    policies = read_kubernetes_policies()
    bindings: list[AnyBinding] = [*policies.cluster_role_bindings, *policies.role_bindings]
    return {
        (binding.metadata.namespace, binding.metadata.name): {
            (subject.kind, subject.name) for subject in binding.subjects or ()
        }
        for binding in bindings
    }
