"""The strategies of Roles, ClusterRoles and their bindings, whose names may contain colons."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.access.authorization.kinds import ACTIONS_MAX
from decube.access.authorization.types import GROUP
from decube.kube.api import ClusterRole, RoleBinding
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.values import validate_string_format
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.api import PolicyRule, Subject

_USER_AND_GROUP: Final = frozenset({"User", "Group"})
_RESOURCE_FIELDS: Final[tuple[Literal["apiGroups", "resources", "resourceNames"], ...]] = (
    "apiGroups",
    "resources",
    "resourceNames",
)


class RoleStrategy(StatuslessStrategy[ClusterRole]):
    """The strategy of ClusterRoles, and of Roles, which have a subset of their fields."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def validate(self, role: ClusterRole, errors: FieldErrorList) -> None:
        """Validate the policy rules and the `aggregationRule`."""
        for index, rule in enumerate(role.get("rules") or ()):
            _validate_policy_rule(
                rule, f"rules[{index}]", errors, is_namespaced=role["kind"] == "Role"
            )
        if "aggregationRule" in role:
            path = "aggregationRule.clusterRoleSelectors"
            selectors = role["aggregationRule"].get("clusterRoleSelectors") or ()
            if not selectors:
                detail = "at least one clusterRoleSelector required if aggregationRule is non-nil"
                errors.required(path, detail)
            for index, selector in enumerate(selectors):
                validate_label_selector(selector, f"{path}[{index}]", errors)


class RoleBindingStrategy(StatuslessStrategy[RoleBinding]):
    """The strategy of RoleBindings and ClusterRoleBindings, which have the same fields."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def set_defaults(self, binding: RoleBinding) -> None:
        """Default the `apiGroup` of `roleRef`, and of User and Group subjects."""
        if not binding["roleRef"].get("apiGroup"):
            binding["roleRef"] = {**binding["roleRef"], "apiGroup": GROUP}
        if binding.get("subjects"):
            binding["subjects"] = [
                {**subject, "apiGroup": GROUP}
                if subject["kind"] in _USER_AND_GROUP and not subject.get("apiGroup")
                else subject
                for subject in binding["subjects"]
            ]

    def validate(self, binding: RoleBinding, errors: FieldErrorList) -> None:
        """Validate `roleRef` and the subjects."""
        role, is_namespaced = binding["roleRef"], binding["kind"] == "RoleBinding"
        if role["apiGroup"] != GROUP:
            errors.unsupported("roleRef.apiGroup", role["apiGroup"], (GROUP,))
        kinds = ("Role", "ClusterRole") if is_namespaced else ("ClusterRole",)
        if role["kind"] not in kinds:
            errors.unsupported("roleRef.kind", role["kind"], kinds)
        if not role["name"]:
            errors.required("roleRef.name")
        validate_string_format(role["name"], formats.path_segment_error, "roleRef.name", errors)
        for index, subject in enumerate(binding.get("subjects") or ()):
            _validate_subject(subject, f"subjects[{index}]", errors, is_namespaced=is_namespaced)

    def validate_against_old_object(
        self, binding: RoleBinding, old: RoleBinding, errors: FieldErrorList
    ) -> None:
        """Validate that `roleRef` is unchanged."""
        if binding["roleRef"] != old["roleRef"]:
            errors.invalid("roleRef", binding["roleRef"], IMMUTABLE)


def _validate_policy_rule(
    rule: PolicyRule, path: str, errors: FieldErrorList, *, is_namespaced: bool
) -> None:
    if not rule.get("verbs"):
        errors.required(f"{path}.verbs", "verbs must contain at least one value")
    if urls := rule.get("nonResourceURLs"):
        field_path = f"{path}.nonResourceURLs"
        if is_namespaced:
            errors.invalid(field_path, urls, "namespaced rules cannot apply to non-resource URLs")
        if any(rule.get(name) for name in _RESOURCE_FIELDS):
            detail = "rules cannot apply to both regular resources and non-resource URLs"
            errors.invalid(field_path, urls, detail)
        return
    if not rule.get("apiGroups"):
        errors.required(f"{path}.apiGroups", "resource rules must supply at least one api group")
    if not rule.get("resources"):
        errors.required(f"{path}.resources", "resource rules must supply at least one resource")
    combinations = len(rule.get("verbs") or "*")
    for name in _RESOURCE_FIELDS:
        combinations *= len(rule.get(name) or "*")
    if combinations > ACTIONS_MAX:
        errors.forbidden(path, f"allows more than {ACTIONS_MAX} combinations: write several rules")


def _validate_subject(
    subject: Subject, path: str, errors: FieldErrorList, *, is_namespaced: bool
) -> None:
    name, kind, group = subject["name"], subject["kind"], subject.get("apiGroup", "")
    if not name:
        errors.required(f"{path}.name")
    if kind == "ServiceAccount":
        if name:
            validate_string_format(name, formats.subdomain, f"{path}.name", errors)
        if group:
            errors.unsupported(f"{path}.apiGroup", group, ("",))
        if not is_namespaced and not subject.get("namespace"):
            errors.required(f"{path}.namespace")
    elif kind not in _USER_AND_GROUP:
        errors.unsupported(f"{path}.kind", kind, ("ServiceAccount", "User", "Group"))
    elif group != GROUP:
        errors.unsupported(f"{path}.apiGroup", group, (GROUP,))
