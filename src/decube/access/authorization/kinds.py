"""The four RBAC kinds and their validation, as in Kubernetes.

The registry validates them too, for the Kubernetes API. `test_rbac_of_both_apis.py` compares both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.types import (
    GROUP,
    AnyBinding,
    ClusterRole,
    ClusterRoleBinding,
    Role,
    RoleBinding,
    Subject,
)
from decube.kit.errors import Invalid
from decube.model.labels import validate_annotations, validate_labels
from decube.model.names import validate_name, validate_namespace, validate_path_segment
from decube.objects.kind import ApiKind, Kind

if TYPE_CHECKING:
    from decube.access.authorization.rules import Rule
    from decube.model.selector import LabelSelector

ACTIONS_MAX: Final = 10_000
"""The limit on verbs x groups x resources x names in one rule."""


def validate_role(role: Role) -> None:
    """Validate a Role, like `ValidateRole`. Raises `Invalid`."""
    _validate_metadata(role)
    for index, rule in enumerate(role.rules or ()):
        field = f"rules[{index}]"
        if rule.non_resource_urls:
            raise _invalid(f"{field}.nonResourceURLs", "is only for a ClusterRole")
        _validate_rule(rule, field)


def validate_cluster_role(role: ClusterRole) -> None:
    """Validate a ClusterRole, like `ValidateClusterRole`. Raises `Invalid`."""
    _validate_metadata(role)
    for index, rule in enumerate(role.rules or ()):
        _validate_rule(rule, f"rules[{index}]")
    if role.aggregation_rule is not None:
        field = "aggregationRule.clusterRoleSelectors"
        selectors = role.aggregation_rule.cluster_role_selectors
        if not selectors:
            raise _invalid(field, "is empty: select the roles by their labels")
        for index, selector in enumerate(selectors):
            selector.selector(f"{field}[{index}]")


def validate_selector_labels(role: ClusterRole) -> None:
    """Validate the labels in an `aggregationRule`, as the Kubernetes API does. Raises `Invalid`.

    It is no part of `validate_cluster_role`: earlier releases accepted such roles, and they work.
    """
    selectors = role.aggregation_rule.cluster_role_selectors if role.aggregation_rule else ()
    for index, selector in enumerate(selectors):
        _validate_selector(selector, f"aggregationRule.clusterRoleSelectors[{index}]")


def validate_binding(binding: AnyBinding) -> None:
    """Validate a RoleBinding or ClusterRoleBinding. Raises `Invalid`."""
    _validate_metadata(binding)
    role, is_cluster_wide = binding.role_ref, isinstance(binding, ClusterRoleBinding)
    kinds = ("ClusterRole",) if is_cluster_wide else ("Role", "ClusterRole")
    if role.api_group != GROUP:
        raise _invalid("roleRef.apiGroup", f"is {role.api_group!a}, not {GROUP}")
    if role.kind not in kinds:
        raise _invalid("roleRef.kind", f"is {role.kind!a}, not {' or '.join(kinds)}")
    validate_path_segment(role.name, "roleRef.name")
    for index, subject in enumerate(binding.subjects or ()):
        _validate_subject(subject, f"subjects[{index}]", is_cluster_wide=is_cluster_wide)


def with_default_api_groups(binding: AnyBinding) -> AnyBinding:
    """Return a binding with the default `apiGroup` set on its role, users and groups."""
    subjects = tuple(
        msgspec.structs.replace(subject, api_group=GROUP)
        if subject.kind in ("User", "Group") and not subject.api_group
        else subject
        for subject in binding.subjects or ()
    )
    role = msgspec.structs.replace(binding.role_ref, api_group=binding.role_ref.api_group or GROUP)
    if subjects == binding.subjects and role == binding.role_ref:
        return binding
    return msgspec.structs.replace(binding, subjects=subjects, role_ref=role)


def _validate_selector(selector: LabelSelector, field: str) -> None:
    validate_labels(selector.match_labels, f"{field}.matchLabels")
    for index, expression in enumerate(selector.match_expressions):
        for value in expression.values or ("",):
            validate_labels({expression.key: value}, f"{field}.matchExpressions[{index}]")


def _validate_rule(rule: Rule, field: str) -> None:
    if not rule.verbs:
        raise _invalid(f"{field}.verbs", "is empty: name at least one verb, or *")
    if rule.non_resource_urls:
        if rule.api_groups or rule.resources or rule.resource_names:
            problem = "cannot be in a rule with resources: write two rules"
            raise _invalid(f"{field}.nonResourceURLs", problem)
        return
    if not rule.api_groups:
        problem = 'is empty: name at least one group, "" for the core group, or *'
        raise _invalid(f"{field}.apiGroups", problem)
    if not rule.resources:
        raise _invalid(f"{field}.resources", "is empty: name at least one resource, or *")
    names = max(1, len(rule.resource_names))
    if len(rule.verbs) * len(rule.api_groups) * len(rule.resources) * names > ACTIONS_MAX:
        raise _invalid(field, f"allows more than {ACTIONS_MAX} combinations: write several rules")


def _validate_subject(subject: Subject, field: str, *, is_cluster_wide: bool) -> None:
    if not subject.name:
        raise _invalid(f"{field}.name", "is empty")
    if subject.kind == "ServiceAccount":
        validate_name(subject.name, f"{field}.name")
        if is_cluster_wide and not subject.namespace:  # Kubernetes accepts any other.
            raise _invalid(f"{field}.namespace", "is empty")
        groups: tuple[str, ...] = ("",)
    elif subject.kind in ("User", "Group"):
        groups = ("", GROUP)
    else:
        problem = f"is {subject.kind!a}, not User, Group or ServiceAccount"
        raise _invalid(f"{field}.kind", problem)
    if subject.api_group not in groups:
        raise _invalid(f"{field}.apiGroup", f"is {subject.api_group!a}, not {groups[-1]!a}")


def _validate_metadata(obj: Role | ClusterRole | AnyBinding) -> None:
    metadata = obj.metadata
    validate_path_segment(metadata.name, "metadata.name")
    validate_labels(metadata.labels, "metadata.labels")
    validate_annotations(metadata.annotations, "metadata.annotations")
    if isinstance(obj, Role | RoleBinding):
        validate_namespace(metadata.namespace, "metadata.namespace")
    elif metadata.namespace:
        raise _invalid("metadata.namespace", "is only for kinds with namespaces")


def _invalid(field: str, problem: str) -> Invalid:
    return Invalid(f"{field} {problem}", field=field)


def _rbac_kind(kind: str) -> ApiKind:
    return ApiKind(GROUP, "v1", kind)


ROLES: Final = Kind(
    "roles", "role", Role, validate_role, api=_rbac_kind("Role"), check_name=validate_path_segment
)
CLUSTER_ROLES: Final = Kind(
    "clusterroles",
    "cluster role",
    ClusterRole,
    validate_cluster_role,
    api=_rbac_kind("ClusterRole"),
    is_namespaced=False,
    check_name=validate_path_segment,
)
ROLE_BINDINGS: Final = Kind(
    "rolebindings",
    "role binding",
    RoleBinding,
    validate_binding,
    api=_rbac_kind("RoleBinding"),
    check_name=validate_path_segment,
)
CLUSTER_ROLE_BINDINGS: Final = Kind(
    "clusterrolebindings",
    "cluster role binding",
    ClusterRoleBinding,
    validate_binding,
    api=_rbac_kind("ClusterRoleBinding"),
    is_namespaced=False,
    check_name=validate_path_segment,
)
RBAC_KINDS: Final = (ROLES, CLUSTER_ROLES, ROLE_BINDINGS, CLUSTER_ROLE_BINDINGS)
